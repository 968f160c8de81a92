package backup

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/epaxos/epaxos/internal/progress"
	"github.com/epaxos/epaxos/internal/wire"
)

// Prepared is a backup that has passed CheckRestorable, in a file that has today's format and can be read once for each
// replica.
type Prepared struct {
	Info
	Path   string
	isCopy bool
	report func(line string)
}

// Prepare calls CheckRestorable for the backup in a stream, or at a path if the stream is nil. If necessary, it makes a
// private copy in os.TempDir, which Close removes. The same backup always gives the same digest. report receives lines
// about the progress.
func Prepare(
	ctx context.Context, path string, in io.Reader, report func(line string), visit func(*wire.SnapshotPart) error,
) (*Prepared, error) {
	p := &Prepared{Path: path, report: report}
	if err := p.prepare(ctx, in, visit); err != nil {
		return nil, errors.Join(fmt.Errorf("read the snapshot %s: %w", cmp.Or(path, "-"), err), p.Close())
	}
	return p, nil
}

func (p *Prepared) prepare(ctx context.Context, stream io.Reader, visit func(*wire.SnapshotPart) error) error {
	check := func(in io.Reader) (err error) {
		p.Info, err = CheckRestorable(in, visit)
		return err
	}
	use := check
	if info, err := os.Stat(p.Path); stream != nil || err == nil && !info.Mode().IsRegular() {
		use = func(in io.Reader) error {
			return p.replaceWithTempFile(func(out io.Writer) error { return check(io.TeeReader(in, out)) })
		}
	}
	if err := p.withInput(ctx, stream, use); err != nil || !p.needsConversion {
		return err
	}
	return p.withInput(ctx, nil, func(in io.Reader) error {
		return p.replaceWithTempFile(func(out io.Writer) (err error) {
			p.Info, err = convert(bufio.NewReader(in), out, !p.HasNonKVValues, nil)
			return err
		})
	})
}

// replaceWithTempFile makes a new temporary file the prepared one.
func (p *Prepared) replaceWithTempFile(write func(io.Writer) error) error {
	file, err := os.CreateTemp("", "epaxos-*.snapshot")
	if err != nil {
		return fmt.Errorf("copy it: %w; set TMPDIR to a directory with room for it", err)
	}
	err = errors.Join(write(file), file.Close(), p.Close())
	p.Path, p.isCopy = file.Name(), true
	return err
}

// Close removes the file if it is a copy.
func (p *Prepared) Close() error {
	if !p.isCopy {
		return nil
	}
	return os.Remove(p.Path)
}

// withInput calls use with a stream, or with the file if that is nil. Its reads fail when ctx ends, even if it waits
// for the other end of a pipe.
func (p *Prepared) withInput(ctx context.Context, stream io.Reader, use func(io.Reader) error) error {
	in, out := io.Pipe()
	defer in.Close()
	defer context.AfterFunc(ctx, func() { out.CloseWithError(context.Cause(ctx)) })()
	go func() {
		if stream == nil {
			file, err := os.Open(p.Path)
			if err != nil {
				out.CloseWithError(err)
				return
			}
			defer file.Close() // read only
			stream = file
		}
		_, err := io.Copy(out, progress.Reader(stream, "checking the backup", p.report))
		out.CloseWithError(err)
	}()
	return use(in)
}
