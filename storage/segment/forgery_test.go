package segment

import (
	"bytes"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

func createWithSecret(t *testing.T) *Log {
	l, err := Create(Options{Dir: t.TempDir(), Identity: []byte("public"), Secret: [32]byte{1}, SegmentBytes: 1 << 10})
	require.NoError(t, err)
	return l
}

func appendRecords(t *testing.T, l *Log, count int) {
	for range count {
		_, err := l.Append(0, []byte("body"))
		require.NoError(t, err)
	}
}

// Old bodies can be anywhere behind the end of the log. The forger knows everything except for the secret.
func TestForgedHeadersAreIgnored(t *testing.T) {
	for name, guess := range map[string]func(*Log) headerKey{
		"legacy":         func(l *Log) headerKey { return legacyHeaderKey(l.identitySum) },
		"another secret": func(l *Log) headerKey { return newHeaderKey(&Options{Identity: l.options.Identity}) },
		"only the seed":  func(l *Log) headerKey { return headerKey{checksumSeed: l.key.checksumSeed} },
		"only the mask":  func(l *Log) headerKey { return headerKey{numberMask: l.key.numberMask} },
	} {
		for _, number := range []uint64{4, 5, 4e9} { // the next record, and later ones
			l := createWithSecret(t)
			appendRecords(t, l, 3)
			h := header{number: number, previousChecksum: l.end.previousChecksum}
			_, err := l.file.WriteAt(bytes.Repeat(h.encode(l.page[:], l.identitySum, guess(l), nil), 3), l.end.offset)
			require.NoError(t, err)
			require.NoError(t, l.Close())

			l, err = Open(l.options, 0, 0)
			require.NoError(t, err, "violation of integrity: %s, record %d", name, number)
			require.EqualValues(t, 3, l.Last(), "violation of integrity: %s, record %d", name, number)
			require.NoError(t, l.Close())
		}
	}
}

func TestLegacyLogContinuesWithTheSecret(t *testing.T) {
	for legacyCount := range 45 { // the change comes at each position of a segment
		l := createWithSecret(t)
		l.key = legacyHeaderKey(l.identitySum)
		appendRecords(t, l, legacyCount)
		for range 2 {
			require.NoError(t, l.Close())
			var err error
			l, err = Open(l.options, 0, l.Last())
			require.NoError(t, err)
			appendRecords(t, l, 3)
		}
		count := 0
		require.NoError(t, l.Read(0, func(uint64, []byte) error { count++; return nil }))
		require.Equal(t, legacyCount+6, count)

		// Later records still reveal a lost one.
		path, offset := l.path(l.end.sequence), l.lastOffset
		appendRecords(t, l, 1)
		require.NoError(t, l.Close())
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		clear(content[offset:][:headerBytes])
		require.NoError(t, os.WriteFile(path, content, 0o600))
		if l, err = Open(l.options, 0, 0); err == nil {
			err = l.Read(0, func(uint64, []byte) error { return nil })
			require.NoError(t, l.Close())
		}
		require.ErrorIs(t, err, ErrDamaged)
	}
}
