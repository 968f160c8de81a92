package wire

import "math"

// AppendClientHello appends the hello of a client. Its name has at most NameMax bytes.
func AppendClientHello(dst []byte, h *ClientHello) []byte {
	e := newEncoder(dst)
	e.message(TypeClientHello, 4)
	e.bytes(h.Cluster[:])
	e.uint(uint64(h.FormatMin))
	e.uint(uint64(h.FormatMax))
	e.text(h.Name)
	return e.finish()
}

// DecodeClientHello decodes the output of AppendClientHello.
func DecodeClientHello(body []byte) (ClientHello, error) {
	return decode("ClientHello", body, (*decoder).clientHello)
}

func (d *decoder) clientHello() ClientHello {
	extra := d.message(TypeClientHello, 4)
	h := ClientHello{
		Cluster:   d.cluster(),
		FormatMin: uint32(d.uint("format min", 1, math.MaxUint32)),
		FormatMax: uint32(d.uint("format max", 1, math.MaxUint32)),
		Name:      d.text("name", NameMax),
	}
	d.checkFormatRange(h.FormatMin, h.FormatMax)
	d.skip(extra)
	return h
}

// AppendServerHello appends a replica's response to the hello of a client.
func AppendServerHello(dst []byte, h *ServerHello) []byte {
	e := newEncoder(dst)
	e.message(TypeServerHello, 9)
	e.bytes(h.Cluster[:])
	e.uint(uint64(h.Format))
	e.uint(uint64(h.Replica))
	e.bool(h.Draining)
	e.memberInfos(h.Members)
	e.uint(uint64(h.Epoch))
	e.history(h.History)
	e.bool(h.Isolated)
	e.duration(h.Slowness)
	return e.finish()
}

// DecodeServerHello decodes the output of AppendServerHello.
func DecodeServerHello(body []byte) (ServerHello, error) {
	return decode("ServerHello", body, (*decoder).serverHello)
}

func (d *decoder) serverHello() ServerHello {
	extra := d.message(TypeServerHello, 9)
	h := ServerHello{
		Cluster:  d.cluster(),
		Format:   uint32(d.uint("format", 1, math.MaxUint32)),
		Replica:  d.replica("replica"),
		Draining: d.bool("draining"),
	}
	h.Members = d.memberInfos()
	h.Epoch, h.History = d.epochOrNone("epoch"), d.history()
	h.Isolated = d.bool("isolated")
	h.Slowness = d.duration("slowness")
	d.skip(extra)
	return h
}
