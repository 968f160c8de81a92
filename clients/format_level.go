package clients

import "github.com/epaxos/epaxos/internal/wire"

// FormatLevel returns the format level of the cluster, which an operator raises at the end of an upgrade. Until all
// connected replicas know of that, it is the lower one. A request that needs a higher level fails with ErrInvalid.
func (c *Client) FormatLevel() uint32 { return max(c.pool.formatLevel.Load(), wire.FormatMin) }

// updateFormatLevel follows a change of the connections, or of their hellos. mu must be held.
func (p *connPool) updateFormatLevel() {
	if len(p.conns) == 0 {
		return
	}
	lowest := p.conns[0].formatLevel
	for _, cn := range p.conns[1:] {
		lowest = min(lowest, cn.formatLevel)
	}
	p.formatLevel.Store(lowest)
}
