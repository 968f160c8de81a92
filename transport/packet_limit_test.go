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
		l.advance(now, true)
		for port := range tries {
			if l.allow(&net.UDPAddr{IP: net.IP{10, 0, 0, host}, Port: port}, packet) {
				allowed++
			}
		}
		return allowed
	}
	large := make([]byte, largePacketBytes)
	now := time.Duration(0)
	for kind, packet := range [packetKindCount][]byte{
		largeHandshakePacket: append([]byte{longHeaderBit}, large[1:]...), smallHandshakePacket: {longHeaderBit},
		smallPacket: large[1:],
	} {
		rate := packetRates[kind]
		now += time.Hour
		require.Equal(t, rate.burst, flood(now, 1, packet), "violation of boundedness: the burst")
		now += 10 * rate.interval
		require.Equal(t, 10, flood(now, 1, packet), "violation of boundedness: the rate")
		others := max(flood(now, 2, packet), flood(now, 3, packet)) // one may have the same hash
		require.Equal(t, rate.burst, others, "violation of progress: other sources are limited too")
	}
	require.Equal(t, tries, flood(now, 1, large))
}

// The test models a socket that receives a million packets per second, and a reader that only needs time for the
// allowed ones. It can handle half of their rate.
func TestSlowReaderKeepsUpWithAFlood(t *testing.T) {
	const arrivalInterval, packetsPerRead = time.Microsecond, 512
	for kind, first := range map[packetKind]byte{smallPacket: 0, smallHandshakePacket: longHeaderBit} {
		l := &packetLimiter{seed: maphash.MakeSeed()}
		from, cost := &net.UDPAddr{IP: net.IP{10, 0, 0, 1}}, 2*packetRates[kind].interval
		var now, readUntil time.Duration // readUntil is the arrival of the last packet that was read
		for now < time.Second {
			now = max(now, readUntil+arrivalInterval)
			count := min((now-readUntil)/arrivalInterval, packetsPerRead)
			readUntil += count * arrivalInterval
			l.advance(now, count < packetsPerRead)
			for range count {
				if l.allow(from, []byte{first}) {
					now += cost
				}
			}
			require.Less(t, now-readUntil, 100*time.Millisecond, "violation of progress: others wait behind a flood")
		}
	}
}

func TestShortBacklogsDoNotLowerTheRates(t *testing.T) {
	l := &packetLimiter{seed: maphash.MakeSeed()}
	const readsPerBacklog = 4
	var now time.Duration
	for i := range 100 {
		now += socketBacklogMax / readsPerBacklog
		l.advance(now, i%readsPerBacklog == 0)
	}
	require.Equal(t, now, l.bucketClock)
}

func TestIPv6NetworkOnlySharesTheRatesOfHandshakes(t *testing.T) {
	const tries = 50_000
	l := &packetLimiter{seed: maphash.MakeSeed()}
	for first, want := range map[byte]int{longHeaderBit: packetRates[smallHandshakePacket].burst, 0: tries} {
		allowed := 0
		for host := range tries {
			if l.allow(&net.UDPAddr{IP: net.IP{0: 0xfd, 15: byte(host)}}, []byte{first}) {
				allowed++
			}
		}
		require.Equal(t, want, allowed)
	}
}
