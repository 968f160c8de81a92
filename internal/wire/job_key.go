package wire

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// The keys of jobs (rule F9 of docs/internals/protocol). Clients choose them, and replicas recognize them:
//
//	QUEUE/waiting/TIME/ATTEMPTS/ID
//	QUEUE/failed/TIME/ATTEMPTS/ID
//
// The time and the attempts have a fixed width. So the keys of a folder sort by time, and no later key of a job is
// longer than its first.

// These are the folders of a queue.
const (
	JobsWaiting = "/waiting/" // also has the jobs that run
	JobsFailed  = "/failed/"
	JobsRepeats = "/repeats/" // has the last period of each recurring job, under its ID
)

const (
	jobTimeLayout = "20060102T150405.000Z"
	// jobKeyShape is what stands between the folder and the ID. Each 0 is any digit.
	jobKeyShape = "00000000T000000.000Z/0000/"
)

// JobTimeMax is the latest time in the key of a job.
var JobTimeMax = time.Date(9999, time.December, 31, 0, 0, 0, 0, time.UTC)

// JobKey is the key of a job, in its parts.
type JobKey struct {
	Queue  string
	Folder string // JobsWaiting or JobsFailed
	// Time is when the job is due, when its attempt ends unless that is extended, or when it has failed. It is zero for a
	// job without a due time.
	Time     time.Time
	Attempts int // how many have begun
	ID       string
}

// String returns the key. It limits the time to those that a key can have.
func (k JobKey) String() string {
	at := k.Time
	switch {
	case at.Before(time.Time{}):
		at = time.Time{}
	case at.After(JobTimeMax):
		at = JobTimeMax
	}
	return fmt.Sprintf("%s%s%s/%04d/%s", k.Queue, k.Folder, at.UTC().Format(jobTimeLayout), k.Attempts, k.ID)
}

// IsNew reports whether the job waits for its first attempt.
func (k JobKey) IsNew() bool { return k.Folder == JobsWaiting && k.Attempts == 0 }

// ParseJobKey returns the parts of a key, or false if it is no key of a job. The name of the queue ends at the first
// folder that is followed by a time, so an ID can be any text that is not empty.
func ParseJobKey(key string) (JobKey, bool) {
	for end := 1; end < len(key)-len(jobKeyShape); end++ {
		if key[end] != '/' {
			continue
		}
		for _, folder := range [...]string{JobsWaiting, JobsFailed} {
			if rest, found := strings.CutPrefix(key[end:], folder); found && hasJobKeyShape(rest) {
				return parseJobInFolder(key[:end], folder, rest)
			}
		}
	}
	return JobKey{}, false
}

func hasJobKeyShape(text string) bool {
	if len(text) <= len(jobKeyShape) {
		return false
	}
	for i := range len(jobKeyShape) {
		c := text[i]
		if '0' <= c && c <= '9' {
			c = '0'
		}
		if c != jobKeyShape[i] {
			return false
		}
	}
	return true
}

// parseJobInFolder parses what follows the folder, which has jobKeyShape.
func parseJobInFolder(queue, folder, rest string) (JobKey, bool) {
	timeText, rest, _ := strings.Cut(rest, "/")
	attemptsText, id, _ := strings.Cut(rest, "/")
	at, err := time.Parse(jobTimeLayout, timeText)
	if err != nil {
		return JobKey{}, false
	}
	attempts, _ := strconv.Atoi(attemptsText) // it consists of digits
	return JobKey{Queue: queue, Folder: folder, Time: at, Attempts: attempts, ID: id}, true
}

// JobMillis converts a time to the Unix milliseconds in which replicas keep the due times of jobs. The result is at
// least 1, because 0 means that there is none.
func JobMillis(t time.Time) uint64 {
	switch {
	case t.Before(time.UnixMilli(1)):
		return 1
	case t.After(JobTimeMax):
		return uint64(JobTimeMax.UnixMilli())
	default:
		return uint64(t.UnixMilli())
	}
}

// JobTime is the inverse of JobMillis.
func JobTime(millis uint64) time.Time { return time.UnixMilli(int64(millis)).UTC() }
