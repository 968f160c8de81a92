package wire

import (
	"errors"
	"testing"

	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/verification/hostile"
)

// FuzzEncode generates values instead of bytes, and checks that they can be decoded.
func FuzzEncode(f *testing.F) {
	properties := []func(*rapid.T){
		frameCodec.checkRoundTrip, groupCodec.checkRoundTrip, helloCodec.checkRoundTrip, clientHelloCodec.checkRoundTrip,
		serverHelloCodec.checkRoundTrip, clientRequestCodec.checkRoundTrip, clientResponseCodec.checkRoundTrip,
		opCodec.checkRoundTrip, resultCodec.checkRoundTrip,
		readTokenCodec.checkRoundTrip, watchRequestCodec.checkRoundTrip, watchResultCodec.checkRoundTrip,
		watchTokenCodec.checkRoundTrip,
		stagingProgressCodec.checkRoundTrip,
		journalHeadCodec.checkRoundTrip, journalEntryCodec.checkRoundTrip, historyRequestCodec.checkRoundTrip,
		historyResultCodec.checkRoundTrip,
	}
	for _, c := range messageCodecs {
		properties = append(properties, c.checkRoundTrip)
	}
	var zeros [64]byte // the generators need more input than a short script contains
	for i := range properties {
		f.Add(byte(i), zeros[:])
	}
	f.Fuzz(func(t *testing.T, which byte, script []byte) {
		rapid.MakeFuzz(properties[int(which)%len(properties)])(t, script)
	})
}

// ClientMessageType must return the type of the only decoder that may accept a message.
func FuzzClientMessageType(f *testing.F) {
	f.Add(AppendClientHello(nil, &clientHelloCodec.samples[1].value))
	f.Add(AppendServerHello(nil, &serverHelloCodec.samples[1].value))
	f.Add(AppendClientRequest(nil, &clientRequestCodec.samples[1].value))
	f.Add(AppendClientResponse(nil, &clientResponseCodec.samples[1].value))
	decoders := map[MessageType]func([]byte) error{
		TypeClientHello:    func(b []byte) error { _, err := DecodeClientHello(b); return err },
		TypeServerHello:    func(b []byte) error { _, err := DecodeServerHello(b); return err },
		TypeClientRequest:  func(b []byte) error { _, err := DecodeClientRequest(b); return err },
		TypeClientResponse: func(b []byte) error { _, err := DecodeClientResponse(b); return err },
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		hostile.CheckAllocations(t, hostile.AllocFactor, len(body), func() { _, _ = ClientMessageType(body) })
		got, err := ClientMessageType(body)
		if err != nil && !errors.Is(err, ErrMalformed) {
			t.Errorf("%x: the error %v does not wrap ErrMalformed", body, err)
		}
		for kind, decode := range decoders {
			if decode(body) == nil && (err != nil || got != kind) {
				t.Errorf("violation of integrity: %x is of type %d, but its type is reported as %d, %v", body, kind, got, err)
			}
		}
	})
}
