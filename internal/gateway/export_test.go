package gateway

// WriterCount returns how many connections are in a write, and thus hold a buffer.
func (g *Gateway) WriterCount() (count int) {
	g.mu.Lock()
	conns := g.connList()
	g.mu.Unlock()
	for _, c := range conns {
		c.mu.Lock()
		if !c.writeStartedAt.IsZero() {
			count++
		}
		c.mu.Unlock()
	}
	return count
}
