package commands

import (
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/wire"
)

func TestArgumentsDoNotGetTheZoneOfTheReplica(t *testing.T) {
	at := time.Date(2030, 1, 2, 15, 4, 5, 0, time.Local)
	text, _, _ := wire.NewValueCodec(reflect.TypeFor[string](), nil)
	encoded, _ := text.Append(nil, new(at.Format("2006-01-02T15:04:05-07:00"))) // not Z, even in UTC
	var got time.Time
	_, err := Define[time.Time, bool]("zone", func(t time.Time) Keys { got = t; return Read("key") }, nil).bind(encoded)
	require.NoError(t, err)
	require.Equal(t, at.Format(time.RFC3339), got.Format(time.RFC3339))
	require.False(t, got.Location() == time.Local, "the argument has the zone of the replica")
}
