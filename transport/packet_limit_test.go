package transport

import (
	"hash/maphash"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPacketsOfASourceAreLimited(t *testing.T) {
	const tries = 50_000
	l := &packetLimiter{seed: maphash.MakeSeed()}
	flood := func(now time.Duration, host byte, packet []byte) (allowed int) {
		for port := range tries {
			if l.allow(now, &net.UDPAddr{IP: net.IP{10, 0, 0, host}, Port: port}, packet) {
				allowed++
			}
		}
		return allowed
	}
	large := make([]byte, largePacketBytes)
	for kind, packet := range [packetKindCount][]byte{
		largeHandshakePacket: append([]byte{longHeaderBit}, large[1:]...), smallHandshakePacket: {longHeaderBit},
		smallPacket: large[1:],
	} {
		rate := packetRates[kind]
		require.Equal(t, rate.burst, flood(time.Hour, 1, packet), "violation of boundedness: the burst")
		require.Equal(t, 10, flood(time.Hour+10*rate.interval, 1, packet), "violation of boundedness: the rate")
		others := max(flood(time.Hour, 2, packet), flood(time.Hour, 3, packet)) // one may have the same hash
		require.Equal(t, rate.burst, others, "violation of progress: other sources are limited too")
	}
	require.Equal(t, tries, flood(time.Hour, 1, large))
}

func TestIPv6NetworkOnlySharesTheRatesOfHandshakes(t *testing.T) {
	const tries = 50_000
	l := &packetLimiter{seed: maphash.MakeSeed()}
	for first, want := range map[byte]int{longHeaderBit: packetRates[smallHandshakePacket].burst, 0: tries} {
		allowed := 0
		for host := range tries {
			if l.allow(0, &net.UDPAddr{IP: net.IP{0: 0xfd, 15: byte(host)}}, []byte{first}) {
				allowed++
			}
		}
		require.Equal(t, want, allowed)
	}
}
