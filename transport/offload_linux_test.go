package transport

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/ipv4"
	"golang.org/x/sys/unix"
)

func TestPacketsKeepTheirBounds(t *testing.T) {
	check := func(err error) {
		t.Helper()
		require.NoError(t, err)
	}
	socket, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	check(err)
	defer socket.Close()
	receiver := enableReceiveOffload(socket).(*datagramSplitter)
	sender, err := net.DialUDP("udp", nil, socket.LocalAddr().(*net.UDPAddr))
	check(err)
	defer sender.Close()
	raw, err := sender.SyscallConn()
	check(err)
	packets := make([]ipv4.Message, 2)
	for i := range packets {
		packets[i] = ipv4.Message{Buffers: [][]byte{make([]byte, 4)}, OOB: make([]byte, controlMessageBytes)}
	}
	for _, c := range []struct {
		sent string
		size int
		want []string
	}{
		{"aaabbbcccddde", 3, []string{"aaa", "bbb", "ccc", "ddd", "e"}},
		{"", 0, []string{""}},
		{"too long", 0, []string{"too "}},
		{"1234567890", 5, []string{"1234", "6789"}},
	} {
		check(raw.Control(func(fd uintptr) {
			check(unix.SetsockoptInt(int(fd), unix.IPPROTO_UDP, unix.UDP_SEGMENT, c.size))
		}))
		_, err := sender.Write([]byte(c.sent))
		check(err)
		for want := c.want; len(want) > 0; {
			n, err := receiver.ReadBatch(packets, 0)
			check(err)
			for _, p := range packets[:n] {
				got := string(p.Buffers[0][:p.N])
				if len(want) == 0 || got != want[0] || p.Addr.String() != sender.LocalAddr().String() {
					t.Fatalf("got %q from %v, want the first of %q", got, p.Addr, want)
				}
				want = want[1:]
			}
		}
	}
}
