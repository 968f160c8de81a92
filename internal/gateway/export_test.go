package gateway

// WriterCount returns how many connections are in a write, and thus hold a buffer.
func (g *Gateway) WriterCount() int {
	return g.sumOverConns(func(c *conn) int {
		if c.writeStartedAt.IsZero() {
			return 0
		}
		return 1
	})
}

// OpenRequestsPeak returns for how many requests the connections still keep memory.
func (g *Gateway) OpenRequestsPeak() int {
	return g.sumOverConns(func(c *conn) int { return c.openRequestsPeak })
}

func (g *Gateway) sumOverConns(value func(*conn) int) (sum int) {
	for _, c := range g.connList() {
		c.mu.Lock()
		sum += value(c)
		c.mu.Unlock()
	}
	return sum
}
