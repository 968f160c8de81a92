package transport

import (
	"net"
	"net/netip"

	"github.com/quic-go/quic-go"
)

// exemptExpectedPeers returns a configuration like limited, in which the connections that we expect from members are
// exempt: they get no connGuard, and a larger receive window. The guard and the small window take processor time for as
// long as a connection lasts, and must be chosen before we know the caller.
//
// So we go by the address, which can be forged. Therefore, an address only gets one exempt connection after our first
// dial to it, and one more each time that its member has really connected. Such a connection must be closed unless
// confirmExemption accepts it (decision "The guard of QUIC").
func (h *Host) exemptExpectedPeers(limited *quic.Config) *quic.Config {
	config, exempt := limited.Clone(), limited.Clone()
	exempt.Tracer, exempt.InitialConnectionReceiveWindow = nil, extraLaneWindowBytes
	config.GetConfigForClient = func(info *quic.ClientInfo) (*quic.Config, error) {
		from := addrPortOf(info.RemoteAddr)
		for _, p := range h.peerTable.Load().peers {
			if addr := p.guardExemptAddr.Load(); addr != nil && *addr == from && p.guardExemptAddr.CompareAndSwap(addr, nil) {
				return exempt, nil
			}
		}
		return limited, nil
	}
	return config
}

// exemptNextConnFrom exempts the next connection from an address, instead of the address of the previous call.
func (p *peer) exemptNextConnFrom(addr net.Addr) {
	if from := addrPortOf(addr); from.IsValid() {
		p.guardExemptAddr.Store(&from)
	}
}

// isExemptFromGuard reports whether an accepted connection has no guard, because exemptExpectedPeers has expected a
// member at its address.
func isExemptFromGuard(conn *quic.Conn) bool { return conn.QlogTrace() == nil }

// confirmExemption reports whether an exempt connection comes from a member, and then expects another one.
func (h *Host) confirmExemption(conn *quic.Conn) bool {
	p := h.peerWithCertificateOf(conn)
	if p != nil {
		p.exemptNextConnFrom(conn.RemoteAddr())
	}
	return p != nil
}

// addrPortOf returns a UDP address in a comparable form, and the zero value for any other.
func addrPortOf(addr net.Addr) netip.AddrPort {
	udp, _ := addr.(*net.UDPAddr)
	a := udp.AddrPort()
	return netip.AddrPortFrom(a.Addr().Unmap(), a.Port())
}
