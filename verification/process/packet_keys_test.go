package process

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/subtle"
	endian "encoding/binary"
)

const (
	connIDBytes  = 8               // as in package transport; the attacker uses the same length
	numberOffset = 1 + connIDBytes // the position of the packet number
)

// packetKeys protects the 1-RTT packets of one direction with AES-128-GCM (RFC 9001, section 5).
type packetKeys struct {
	secret []byte
	phase  byte
	aead   cipher.AEAD
	iv     []byte
	header cipher.Block
}

func newPacketKeys(secret []byte) (k packetKeys) {
	k.setSecret(secret)
	k.header = orExit(aes.NewCipher(k.expand("quic hp", 16)))
	return k
}

func (k *packetKeys) setSecret(secret []byte) {
	k.secret = secret
	k.aead, k.iv = orExit(cipher.NewGCM(orExit(aes.NewCipher(k.expand("quic key", 16))))), k.expand("quic iv", 12)
}

func (k *packetKeys) expand(label string, n int) []byte {
	info := string([]byte{0, byte(n), byte(6 + len(label))}) + "tls13 " + label + "\x00"
	return orExit(hkdf.Expand(sha256.New, k.secret, info, n))
}

// update begins the next key phase.
func (k *packetKeys) update() {
	k.setSecret(k.expand("quic ku", 32))
	k.phase ^= 1
}

func (k *packetKeys) nonce(number uint64) []byte {
	nonce := endian.BigEndian.AppendUint64(make([]byte, 4, 12), number)
	subtle.XORBytes(nonce, nonce, k.iv)
	return nonce
}

func (k *packetKeys) headerMask(packet []byte) (mask [aes.BlockSize]byte) {
	k.header.Encrypt(mask[:], packet[numberOffset+4:])
	return mask
}

func (k *packetKeys) seal(connID [connIDBytes]byte, number uint32, frames []byte) []byte {
	header := endian.BigEndian.AppendUint32(append([]byte{0x43 | k.phase<<2}, connID[:]...), number)
	packet := k.aead.Seal(bytes.Clone(header), k.nonce(uint64(number)), frames, header)
	mask := k.headerMask(packet)
	packet[0] ^= mask[0] & 0x1f
	subtle.XORBytes(packet[numberOffset:], packet[numberOffset:], mask[1:5])
	return packet
}

// open decrypts a packet, and follows a key update. It returns no frames if the packet is invalid or has a truncated
// number.
func (k *packetKeys) open(packet []byte) (number uint64, frames []byte) {
	mask := k.headerMask(packet)
	packet[0] ^= mask[0] & 0x1f
	if packet[0]>>2&1 != k.phase {
		k.update()
	}
	header := packet[:numberOffset+1+packet[0]&3]
	subtle.XORBytes(header[numberOffset:], header[numberOffset:], mask[1:])
	for _, b := range header[numberOffset:] {
		number = number<<8 | uint64(b)
	}
	frames, _ = k.aead.Open(nil, k.nonce(number), packet[len(header):], header)
	return number, frames
}
