package failure

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/epaxos/epaxos/verification/process/cluster"
)

// These failures fill, lose, replace and corrupt the data of a replica. If promises have been lost, the replica must
// report this and must not take part. Otherwise, it must continue.
var diskFailures = []Failure{
	{Name: "disk-full", NeedsOwnDisks: true, Inject: diskFull},
	{Name: "old-copy", Inject: restoreOldCopies},
	{Name: "wiped", Inject: wipeData},
	{Name: "bit-flip", Inject: corruptFiles("bits flipped", flipBit)},
	{Name: "torn-file", Inject: corruptFiles("files torn", truncateFile)},
}

// diskFull fills the disk of one replica, and then those of all.
func diskFull(ctx context.Context, e *Env) error {
	for _, victims := range [][]*cluster.Replica{{e.randomReplica()}, e.Cluster.Replicas} {
		for _, r := range victims {
			if err := r.Disk.Fill(); err != nil {
				return err
			}
		}
		if err := e.awaitDiskFull(ctx, victims); err != nil {
			return err
		}
		e.Faults["disks filled"] += len(victims)
		if len(victims) == 1 { // the others continue
			if err := errors.Join(e.awaitProgress(ctx), e.awaitFailover(ctx, victims)); err != nil {
				return err
			}
		}
		for _, r := range victims {
			if err := r.Disk.RemoveBallast(); err != nil {
				return err
			}
		}
		if err := e.AwaitAllServing(ctx); err != nil {
			return err
		}
	}
	return nil
}

// awaitDiskFull waits until the replicas report that they reject writes.
func (e *Env) awaitDiskFull(ctx context.Context, victims []*cluster.Replica) error {
	for _, r := range victims {
		for {
			status, err := e.Load.Status(ctx, r.ID)
			if err == nil && status.DiskFull != "" {
				break
			}
			if !cluster.Sleep(ctx) {
				return fmt.Errorf("violation of progress: replica %d does not report that its disk is full: %w",
					r.ID, errors.Join(err, context.Cause(ctx)))
			}
		}
	}
	return nil
}

// expectStartFailure starts a replica that must exit by itself with retiredMessage.
func (e *Env) expectStartFailure(ctx context.Context, r *cluster.Replica) error {
	before, err := r.Output()
	if err != nil {
		return err
	}
	if err := r.StartMayExit(); err != nil {
		return err
	}
	code, err := r.Wait(ctx)
	if err != nil {
		return fmt.Errorf("violation of durability: replica %d takes part with a directory that it must reject: %w",
			r.ID, errors.Join(err, r.Kill()))
	}
	after, err := r.Output()
	if err != nil {
		return err
	}
	if output := after[len(before):]; code != cluster.ExitRetired || !strings.Contains(output, retiredMessage) {
		return fmt.Errorf("violation of integrity: replica %d exited with code %d without the message %q:\n%s",
			r.ID, code, retiredMessage, output)
	}
	e.Faults["refusals"]++
	return nil
}

// retiredMessage is part of the message of a replica whose directory must never be used again.
const retiredMessage = "Never start this replica again"

// restoreOldCopies starts a replica with two older copies of its directory: one from the start of the load, and one
// from before its last restart. The other replicas remember the promises that have been made since.
func restoreOldCopies(ctx context.Context, e *Env) error {
	r := e.randomReplica()
	names := []string{"first", "second"}
	for _, name := range names {
		if code, err := r.Terminate(ctx); err != nil || code != 0 {
			return fmt.Errorf("replica %d exited with code %d after SIGTERM: %w", r.ID, code, err)
		}
		if err := r.CopyData(name); err != nil {
			return err
		}
		if err := r.Start(ctx); err != nil {
			return err
		}
		if err := e.awaitServing(ctx, r); err != nil {
			return err
		}
	}
	return e.withReplacedData(ctx, r, func() error {
		for _, name := range names {
			if err := r.RestoreData(name); err != nil {
				return err
			}
			e.Faults["old copies"]++
			if err := e.expectStartFailure(ctx, r); err != nil {
				return err
			}
		}
		return nil
	})
}

// wipeData starts a replica with an empty directory. It must wait, and say what to do.
func wipeData(ctx context.Context, e *Env) error {
	r := e.randomReplica()
	return e.withReplacedData(ctx, r, func() error {
		if err := r.Wipe(); err != nil {
			return err
		}
		e.Faults["directories wiped"]++
		return e.expectWaiting(ctx, r)
	})
}

// expectWaiting starts a replica that must wait for its replacement, and kills it.
func (e *Env) expectWaiting(ctx context.Context, r *cluster.Replica) error {
	before, err := r.Output()
	if err = errors.Join(err, r.StartMayExit()); err != nil {
		return err
	}
	for {
		after, err := r.Output()
		switch output := strings.TrimPrefix(after, before); {
		case err != nil:
			return err
		case strings.Contains(output, "listens at"):
			return fmt.Errorf("violation of durability: replica %d takes part with an empty directory:\n%s", r.ID, output)
		case strings.Contains(output, "epaxos member replace "+r.Name):
			e.Faults["refusals"]++
			return r.Kill()
		case !r.Running() || !cluster.Sleep(ctx):
			return fmt.Errorf("violation of progress: the empty replica %d does not say what to do:\n%s", r.ID, output)
		}
	}
}

// withReplacedData kills a replica, calls do with its directory while the other replicas are working, and restores the
// directory.
func (e *Env) withReplacedData(ctx context.Context, r *cluster.Replica, do func() error) error {
	if err := r.Kill(); err != nil {
		return err
	}
	e.Faults["kills"]++
	if err := r.CopyData("present"); err != nil {
		return err
	}
	if err := errors.Join(do(), e.awaitProgress(ctx)); err != nil {
		return err
	}
	if r.Running() {
		if err := r.Kill(); err != nil {
			return err
		}
	}
	if err := r.RestoreData("present"); err != nil {
		return err
	}
	if err := r.Start(ctx); err != nil {
		return err
	}
	return e.awaitServing(ctx, r)
}

// corruptFiles repeatedly restarts a replica with a corruption of its directory. If the directory is rejected with an
// explanation, we restore the original. If the corruption doesn't matter, the replica continues with it. The final
// checks cover both cases.
func corruptFiles(name string, damage func(e *Env, path string) error) func(context.Context, *Env) error {
	return func(ctx context.Context, e *Env) error {
		r := e.randomReplica()
		for i := range 4 {
			if err := r.Kill(); err != nil {
				return err
			}
			e.Faults["kills"]++
			intact := fmt.Sprint("sound ", i)
			if err := r.CopyData(intact); err != nil {
				return err
			}
			path, err := e.randomFile(r.DataDir)
			if err != nil {
				return err
			}
			if err := damage(e, path); err != nil {
				return err
			}
			e.Faults[name]++
			refused, err := e.startCorrupted(ctx, r, path)
			if err != nil {
				return err
			}
			if !refused {
				continue
			}
			if err := errors.Join(e.awaitProgress(ctx), r.RestoreData(intact), r.Start(ctx)); err != nil {
				return err
			}
			if err := e.awaitServing(ctx, r); err != nil {
				return err
			}
		}
		return nil
	}
}

// randomFile returns a random file that is not empty. In half of the cases, we use the largest one, which is the log.
func (e *Env) randomFile(dir string) (string, error) {
	var files []string
	most, largest := 0, ""
	err := filepath.WalkDir(dir, func(path string, entry os.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		if n := usedBytes(content); n > 0 {
			files = append(files, path)
			if n > most {
				most, largest = n, path
			}
		}
		return err
	})
	switch {
	case err != nil:
		return "", err
	case len(files) == 0:
		return "", fmt.Errorf("all files in %s are empty", dir)
	case e.Random.IntN(2) == 0:
		return largest, nil
	}
	return files[e.Random.IntN(len(files))], nil
}

// usedBytes returns the size without trailing zeros, because log files are preallocated.
func usedBytes(content []byte) int { return len(bytes.TrimRight(content, "\x00")) }

// flipBit changes a random bit of a file.
func flipBit(e *Env, path string) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	at := e.Random.IntN(max(usedBytes(content), 1))
	content[at] ^= 1 << e.Random.IntN(8)
	return os.WriteFile(path, content, 0o600)
}

// truncateFile truncates a file at a random position in its used part.
func truncateFile(e *Env, path string) error {
	content, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return os.Truncate(path, int64(e.Random.IntN(max(usedBytes(content), 1))))
}

// operationsUntilAccepted is the number of operations that must be executed before we conclude that a corrupt directory
// has been accepted. By then, all peers have sent what they remember of the replica.
const operationsUntilAccepted = 25

// startCorrupted starts a replica whose file at path is corrupt. It waits until the replica serves operations, or exits
// with advice for the operator, which it reports as refused.
func (e *Env) startCorrupted(ctx context.Context, r *cluster.Replica, path string) (refused bool, err error) {
	before, err := r.Output()
	if err != nil {
		return false, err
	}
	if err := r.StartMayExit(); err != nil {
		return false, err
	}
	for served := e.Load.Served(r.ID); r.Running(); {
		if e.Load.Served(r.ID) >= served+operationsUntilAccepted {
			e.Faults["damages that did not matter"]++
			return false, r.ForbidExit()
		}
		if !cluster.Sleep(ctx) {
			return false, fmt.Errorf("violation of progress: replica %d neither rejects nor uses a corrupt %s: %w",
				r.ID, filepath.Base(path), context.Cause(ctx))
		}
	}
	code, err := r.Wait(ctx)
	if err != nil {
		return false, err
	}
	after, err := r.Output()
	if err != nil {
		return false, err
	}
	output := after[len(before):]
	if code != 1 && code != cluster.ExitRetired || !strings.Contains(output, "What to do:") {
		return false, fmt.Errorf("violation of integrity: replica %d exited with code %d because of a corrupt %s, "+
			"but does not say what to do:\n%s", r.ID, code, filepath.Base(path), output)
	}
	e.Faults["refusals"]++
	return true, nil
}
