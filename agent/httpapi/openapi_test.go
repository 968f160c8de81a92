package httpapi

import (
	"encoding/json"
	"reflect"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSchemaOfTheTypesOfACommand(t *testing.T) {
	type tree struct {
		Name     string `json:"name"`
		At       time.Time
		Children []tree `json:",omitempty"`
		Odd      struct {
			Count int `minimum:"none"`
		}
	}
	got, err := json.Marshal(valueSchema(reflect.TypeFor[tree](), true, nil))
	require.NoError(t, err)
	require.JSONEq(t, `{"type": "object", "additionalProperties": true, "required": ["name", "At", "Odd"], "properties": {
		"name": {"type": "string"}, "At": {"type": "string", "format": "date-time"}, "Odd": {},
		"Children": {"type": ["array", "null"], "items": {}}}}`, string(got))
	require.Empty(t, valueSchema(reflect.TypeFor[tree](), false, nil).Required)
}
