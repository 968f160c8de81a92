package backup

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/verification/hostile"
)

const (
	version1   = "\x00\x00\x00\x00\x00\x00\x00\x01"
	withExpiry = "\x20\x00\x00\x00\x00\x00\x00\x01"
)

// backupOf returns a backup with right checksums. entries has keys and values in turn.
func backupOf(t *testing.T, format uint32, entries ...string) *bytes.Buffer {
	part := wire.SnapshotPart{
		Header: &wire.SnapshotHeader{Members: wire.Members{Epoch: 1, Format: format, NextReplica: 2}}, Last: true,
	}
	for ; len(entries) > 0; entries = entries[2:] {
		part.Entries = append(part.Entries, wire.SnapshotEntry{Key: []byte(entries[0]), Value: []byte(entries[1])})
	}
	var file bytes.Buffer
	w := NewWriter(&file)
	_, err := w.Add(wire.AppendSnapshotPart(nil, &part))
	require.NoError(t, err)
	require.NoError(t, w.Finish())
	return &file
}

func TestCheckRefusesWhatReplicasCannotUse(t *testing.T) {
	for name, file := range map[string]*bytes.Buffer{
		"a later format level":       backupOf(t, wire.Format+1),
		"an expiry without a start":  backupOf(t, 1, "\x00a", withExpiry+"\x01\x02\x03"),
		"the same before a number":   backupOf(t, 1, "\x00a", withExpiry+"\x01\x00\x00"+"42"),
		"a tombstone with a value":   backupOf(t, 1, "\x04a", "\x80"+version1[1:]+"value"),
		"a value that is too large":  backupOf(t, 1, "\x00a", version1+strings.Repeat("v", storage.ValueBytesMax)),
		"a malformed session":        backupOf(t, 1, "\x01"+strings.Repeat("s", 16), "?"),
		"a malformed user":           backupOf(t, 1, "\x02user/shop", "?"),
		"a malformed timer":          backupOf(t, 1, "\x05a", "?"),
		"a timer with the time left": backupOf(t, 1, "\x05a", string(wire.AppendTimer(nil, &wire.Timer{TTLMillis: 9, StartUnixMillis: 9}))),
		"an unknown space":           backupOf(t, 1, "\x63a", ""),
	} {
		_, err := VerifyChecksums(bytes.NewReader(file.Bytes()))
		require.NoError(t, err, name)
		_, err = CheckRestorable(bytes.NewReader(file.Bytes()), nil)
		require.ErrorIs(t, err, ErrNotRestorable, name)
		_, err = Prepare(t.Context(), "", file, ignore, nil)
		require.ErrorIs(t, err, ErrNotRestorable, name)
	}
}

// Some values of another state machine may look like damaged ones of ours.
func TestCheckAcceptsOtherStateMachines(t *testing.T) {
	info, err := CheckRestorable(backupOf(t, 1, "\x00a", withExpiry, "\x00b", "some text"), nil)
	require.NoError(t, err)
	require.True(t, info.HasNonKVValues)
}

func TestPrepareOnlyCopiesStreamsAndLeavesNothing(t *testing.T) {
	path, temp := t.TempDir()+"/backup", t.TempDir()
	t.Setenv("TMPDIR", temp)
	content := backupOf(t, 1, "\x00a", version1).Bytes()
	require.NoError(t, os.WriteFile(path, content, 0o600))
	for _, in := range []io.Reader{nil, bytes.NewReader(content)} {
		p, err := Prepare(t.Context(), path, in, ignore, nil)
		require.NoError(t, err)
		require.Equal(t, in == nil, p.Path == path)
		require.NoError(t, p.Close())
	}
	require.FileExists(t, path)

	ctx, cancel := context.WithCancel(t.Context())
	stalled, writer := io.Pipe()
	defer writer.Close()
	go func() { writer.Write(content[:50]); cancel() }()
	_, err := Prepare(ctx, "", stalled, ignore, nil)
	require.ErrorIs(t, err, context.Canceled)
	left, err := os.ReadDir(temp)
	require.NoError(t, err)
	require.Empty(t, left)
}

// A TTL of an earlier backup begins at the later time of two clocks, or else at the restore.
func TestConvertedTTLDoesNotRestOnOneClock(t *testing.T) {
	const ttl, left, start, day = 10_000, 6_000, 1_800_000_000_000, 86_400_000
	for name, c := range map[string]struct{ clientError, saverError int64 }{
		"right clocks": {}, "a slow client": {clientError: -day}, "a slow machine with the backup": {saverError: -day},
	} {
		for keyValue, want := range map[bool]uint64{true: start, false: 0} {
			converter := converter{isKeyValueMachine: keyValue, createdUnixMillis: start + ttl - left + c.saverError, ttlStartMillis: map[string]int64{}}
			value := binary.AppendUvarint(binary.AppendUvarint([]byte(withExpiry+"\x01"), ttl<<1), uint64(start+ttl+c.clientError))
			converted := converter.convertOfB62f05fd(wire.SnapshotEntry{Key: []byte("\x00a"), Value: value})
			require.Equal(t, keyValue, !bytes.Equal(value, converted.Value), name)
			converted = converter.convertOfB62f05fd(wire.SnapshotEntry{
				Key: []byte("\x05a"), Value: wire.AppendTimer(nil, &wire.Timer{Stamp: 1, TTLMillis: ttl, StartUnixMillis: left}),
			})
			timer, err := wire.DecodeTimer(converted.Value)
			require.NoError(t, err)
			require.Equal(t, want, timer.StartUnixMillis, name)
		}
	}
}

func FuzzConvertPart(f *testing.F) {
	const cluster, members = "\xc4\x10cluster-of-16-by", "\x01\x00\x00\x01\x91\x95\x01\x01\xc4\x01f\xa1a\xa1n\x90\x02"
	f.Add(false, []byte("\x94\x01\x93"+cluster+"\x01\x97"+members+"\x91\x92\xc4\x02\x00a\xc4\x08"+version1+"\xc3"))
	f.Add(true, []byte("\x93\x92"+cluster+"\x98"+members+"\x07\x91\x92\xc4\x02\x00a\xc4\x0b"+withExpiry+"\x01\x02\x03\xc3"))
	f.Fuzz(func(t *testing.T, hasLineage bool, body []byte) {
		hostile.CheckAllocations(t, hostile.AllocFactor, len(body)+1<<20, func() {
			c := converter{earlierFormat: earlierFormat{hasLineage}, isKeyValueMachine: true, ttlStartMillis: map[string]int64{}}
			c.convertPart(body)
		})
	})
}

func ignore(string) {}
