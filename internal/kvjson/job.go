package kvjson

import (
	"time"

	"github.com/epaxos/epaxos/clients/recipes"
)

// Jobs and their receipts, for the HTTP API and for "epaxos job".

// Job is an attempt of a job, or a job in a list.
type Job struct {
	ID Key `json:"id"`
	Value
	Attempt   int       `json:"attempt" doc:"Counts from 1."`
	Due       time.Time `json:"due" doc:"When another worker may take the job, or when it has failed."`
	Scheduled time.Time `json:"scheduled,omitzero" doc:"The due time with which it was enqueued, or else its arrival."`
	Running   bool      `json:"running,omitempty" doc:"Whether an attempt has begun, and no worker has ended it."`
	Reason    string    `json:"reason,omitempty" doc:"In a list: why its last attempt has ended, if that is known."`
	Receipt   string    `json:"receipt" doc:"Identifies this attempt, for as long as it lasts."`
}

// NewJob converts a job.
func NewJob(j *recipes.Job) Job {
	return Job{
		ID: Key(j.ID), Value: NewValue(j.Payload), Attempt: j.Attempt, Due: j.Due, Running: j.Running, Reason: j.Reason,
		Scheduled: j.Scheduled, Receipt: j.Receipt(),
	}
}

// Receipt is the receipt of a job. Job is nil if there is none.
type Receipt struct{ Job *recipes.Job }

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *Receipt) UnmarshalText(text []byte) (err error) {
	r.Job, err = recipes.ParseReceipt(string(text))
	return err
}
