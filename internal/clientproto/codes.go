package clientproto

import (
	"fmt"

	"github.com/epaxos/epaxos/internal/wire"
)

var codeTexts = map[wire.Code]string{
	wire.CodeInvalid:         "invalid request",
	wire.CodeOverloaded:      "overloaded",
	wire.CodeUnavailable:     "unavailable",
	wire.CodeTimeout:         "deadline exceeded",
	wire.CodeInternal:        "internal fault",
	wire.CodeSessionGone:     "session expired",
	wire.CodeBelowCheckpoint: "forgotten by the session",
	wire.CodeAboveWindow:     "beyond the window of the session",
	wire.CodeSettled:         "settled as not applied",
	wire.CodeRequestIDReused: "name used by another request",
	wire.CodeOtherLineage:    "of another lineage",
	wire.CodeSnapshotGone:    "snapshot gone",
	wire.CodeForbidden:       "forbidden",
	wire.CodeOverBudget:      "over budget",
	wire.CodeTooManyRecords:  "too many records",
	wire.CodeQuota:           "quota exceeded",
	wire.CodeIsolated:        "no quorum",
	wire.CodeFailed:          "failed",
	wire.CodeResultPurged:    "result purged",
	wire.CodeWrongBackup:     "wrong backup",
}

// CodeText describes why a replica has not served a request, in errors and in the labels of metrics.
func CodeText(code wire.Code) string {
	if text, known := codeTexts[code]; known {
		return text
	}
	return fmt.Sprintf("code %d", uint8(code))
}
