package journal

import (
	"encoding/binary"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// The body of a block is a sequence of records, and its head lists their keys and lengths. So a reader only decodes the
// changes of the keys that it needs, and their requests.

// entry is a change in a block.
type entry struct {
	wire.JournalEntry
	key      []byte
	instance epaxos.InstanceID
	source   *wire.Source
}

// appendEntryItem adds an entry to the list of a head. The length of its key is stored plus one, because 0 marks a
// request.
func appendEntryItem(list []byte, key string, recordBytes int) []byte {
	list = append(binary.AppendUvarint(list, uint64(len(key))+1), key...)
	return binary.AppendUvarint(list, uint64(recordBytes))
}

// appendRequestItem adds a request to the list of a head.
func appendRequestItem(list []byte, recordBytes int) []byte {
	return binary.AppendUvarint(append(list, 0), uint64(recordBytes))
}

// recordIndexItem describes one record of a block in the list that the head of the block has.
type recordIndexItem struct {
	isRequest   bool
	key         []byte
	recordBytes uint64
}

// cutRecordIndexItem returns the first item of a list, and the rest of it.
func (b *block) cutRecordIndexItem(list []byte) (item recordIndexItem, rest []byte, ok bool) {
	keyBytes, n := binary.Uvarint(list)
	if b.version > 1 {
		item.isRequest = keyBytes == 0
		keyBytes = max(keyBytes, 1) - 1
	}
	if n <= 0 || keyBytes > uint64(len(list)-n) {
		return item, nil, false
	}
	item.key, rest = list[n:][:keyBytes], list[n:][keyBytes:]
	item.recordBytes, n = binary.Uvarint(rest)
	return item, rest[max(n, 0):], n > 0
}

// entries returns the changes of the keys that are wanted. It only reads the body if there are any.
func (b *block) entries(isWanted func(key []byte) bool) (found []entry, err error) {
	var body []byte
	var request *wire.JournalRequest // of the next entries; nil until one of them is wanted
	var requestBegin, requestEnd uint64
	for list, end := b.RecordIndex, uint64(0); len(list) > 0; {
		item, rest, ok := b.cutRecordIndexItem(list)
		if !ok || item.recordBytes > uint64(b.body.length)-end {
			return nil, errDamaged
		}
		begin := end
		list, end = rest, end+item.recordBytes
		if item.isRequest {
			request = nil
			requestBegin, requestEnd = begin, end
			continue
		}
		if !isWanted(item.key) {
			continue
		}
		if body == nil {
			if body, err = b.body.read(b.file, nil); err != nil {
				return nil, err
			}
		}
		e := entry{key: item.key}
		if e.JournalEntry, request, err = b.decode(body[begin:end], body[requestBegin:requestEnd], request); err != nil {
			return nil, err
		}
		e.instance = epaxos.InstanceID{Epoch: b.Before.Executed.Epoch, Replica: request.Replica, Slot: request.Slot}
		e.source = &request.Source
		found = append(found, e)
	}
	return found, nil
}

// decode decodes an entry, and its request unless that is known.
func (b *block) decode(
	entryBytes, requestBytes []byte, known *wire.JournalRequest,
) (wire.JournalEntry, *wire.JournalRequest, error) {
	if b.version == 1 {
		request, e, err := wire.DecodeJournalEntryOfVersion1(entryBytes)
		return e, &request, err
	}
	if known == nil {
		request, err := wire.DecodeJournalRequest(requestBytes)
		if err != nil {
			return wire.JournalEntry{}, nil, err
		}
		known = &request
	}
	e, err := wire.DecodeJournalEntry(entryBytes)
	return e, known, err
}
