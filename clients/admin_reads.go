package clients

import (
	"context"
	"fmt"
	"unicode/utf8"
)

// LocalReaders returns the prefixes that have local readers, in ascending order.
func (a Admin) LocalReaders(ctx context.Context) ([]LocalPrefix, error) {
	members, err := a.Members(ctx)
	return members.LocalReads, err
}

// SetLocalReaders makes these voters the only local readers of a prefix. Other prefixes keep their readers, even if
// they overlap with this one. It is a membership change, unless the prefix already has exactly these readers.
//
// Local reads are only linearizable if no clock of a replica runs more than 10 % faster than another.
func (a Admin) SetLocalReaders(
	ctx context.Context, prefix string, readers []ReplicaID, options ...ChangeOption,
) (Members, error) {
	if len(readers) == 0 {
		return Members{}, changeRefusedError("a prefix needs at least one local reader: use RemoveLocalReaders")
	}
	return a.changeLocalReaders(ctx, prefix, readers, options)
}

// RemoveLocalReaders ends the local reads of a prefix. It changes nothing if the prefix has no local readers.
func (a Admin) RemoveLocalReaders(ctx context.Context, prefix string, options ...ChangeOption) (Members, error) {
	return a.changeLocalReaders(ctx, prefix, nil, options)
}

func (a Admin) changeLocalReaders(
	ctx context.Context, prefix string, readers []ReplicaID, options []ChangeOption,
) (Members, error) {
	current, err := a.Members(ctx)
	if err != nil {
		return Members{}, err
	}
	next := current.Clone()
	next.SetLocalReaders(prefix, readers)
	if next.SameAs(&current) {
		return current, nil
	}
	return a.ChangeMembers(ctx, current, next, options...)
}

// checkLocalReads returns an error if next has a local reader that votes neither before nor after the change, or a
// prefix that is not text. Members reach clients as JSON, so the next change would alter such a prefix.
func checkLocalReads(current, next *Members) error {
	for _, l := range next.LocalReads {
		if !utf8.ValidString(l.Prefix) {
			return fmt.Errorf("prefix %q cannot have local readers: it is not valid UTF-8", l.Prefix)
		}
		if len(l.Readers) == 0 {
			return fmt.Errorf("prefix %q needs at least one local reader", l.Prefix)
		}
		for _, id := range l.Readers {
			_, wasVoter, _ := current.Find(id)
			switch _, isVoter, found := next.Find(id); {
			case wasVoter, isVoter:
			case found:
				return fmt.Errorf("replica %d is a learner: only voters can be local readers", id)
			default:
				return fmt.Errorf("replica %d is not a member: only voters can be local readers", id)
			}
		}
	}
	return nil
}
