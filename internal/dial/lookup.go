package dial

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// LookupTimeout limits a lookup. It is long, because each name server that is down takes five seconds.
const LookupTimeout = 30 * time.Second

// LookupHost returns the addresses of a name. Tests replace it.
var LookupHost = net.DefaultResolver.LookupHost

// Lookup returns the addresses of "host:port", at least one, in the order that the system prefers. It must be called
// before each dial, because the result may change.
func Lookup(ctx context.Context, endpoint string) ([]*net.UDPAddr, error) {
	ctx, cancel := context.WithTimeout(ctx, LookupTimeout)
	defer cancel()
	host, service, err := net.SplitHostPort(endpoint)
	if err != nil {
		return nil, err
	}
	port, err := net.DefaultResolver.LookupPort(ctx, "udp", service)
	if err != nil {
		return nil, err
	}
	ips := []string{host}
	if _, err := netip.ParseAddr(host); err != nil {
		if ips, err = LookupHost(ctx, host); err != nil {
			return nil, fmt.Errorf("look up %s: %w", host, lookupCause(err))
		}
	}
	var addrs []*net.UDPAddr
	for i, text := range ips {
		if ip, err := netip.ParseAddr(text); err == nil && !slices.Contains(ips[:i], text) {
			addrs = append(addrs, &net.UDPAddr{IP: net.IP(ip.AsSlice()).To16(), Port: port, Zone: ip.Zone()})
		}
	}
	if len(addrs) == 0 {
		return nil, fmt.Errorf("look up %s: it has no address", host)
	}
	return addrs, nil
}

// lookupCause removes the source port from an error, so that the same failure has the same text, and is logged once.
func lookupCause(err error) error {
	failed, ok := errors.AsType[*net.DNSError](err)
	switch {
	case !ok || errors.Is(err, context.Canceled):
		return err
	case failed.IsTimeout:
		return errors.New("no name server responds")
	default:
		return errors.New(strings.TrimSpace(failed.Err[strings.LastIndex(failed.Err, ":")+1:]))
	}
}

// ByFamily divides addresses into those of IPv4 and those of IPv6. A name usually has one of each for each machine.
func ByFamily(addrs []*net.UDPAddr) (families [2][]*net.UDPAddr) {
	for _, addr := range addrs {
		if addr.IP.To4() != nil {
			families[0] = append(families[0], addr)
		} else {
			families[1] = append(families[1], addr)
		}
	}
	return families
}
