package redis

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/host/diskspace"
)

const (
	// snapshotSilence is how long a server may send nothing during a snapshot.
	snapshotSilence = 2 * time.Minute
	// saveLimit bounds a SAVE, whose progress the server does not report.
	saveLimit = 5 * time.Minute
	// markBytes is the length of the random mark that ends a streamed snapshot.
	markBytes = 40
	// partialDump receives a streamed snapshot.
	partialDump = "temp-naradctl-plane.rdb"
)

// datasetBytes returns the memory that the data occupies. Redis subtracts an estimate of its overhead from its total,
// and that difference wraps around on a nearly empty server.
func datasetBytes(info settings) uint64 {
	return min(info.number("used_memory_dataset"), info.number("used_memory"))
}

// snapshotBytes estimates the size of a snapshot. Data often compresses well, so a recent one is the better guide.
func (s *server) snapshotBytes(info settings) uint64 {
	estimate := datasetBytes(info)
	if dump, err := os.Stat(s.dump()); err == nil && info.number("rdb_changes_since_last_save") < keysOf(info)/10 {
		return min(estimate, uint64(dump.Size())*5/4)
	}
	return estimate
}

// checkSnapshotSpace verifies that the server can be stopped with its data on disk.
func (s *server) checkSnapshotSpace(info settings) error {
	if s.hasAOF(info) {
		return nil
	}
	space, err := diskspace.Measure(s.resolve("."))
	if needed := s.snapshotBytes(info); err == nil && uint64(space.Free) < needed {
		return fmt.Errorf("a move leaves a snapshot of up to %s as the old copy, but %s has only %s free: "+
			"free space there", humanize.IBytes(needed), s.Dir, humanize.IBytes(uint64(space.Free)))
	}
	return err
}

// requestSnapshot has the paused server stream a snapshot, as it does to a new replica. SAVE would write to the working
// directory, which does not hold the files of a fenced mount point.
func (s *server) requestSnapshot(ctx context.Context, info settings) (net.Conn, error) {
	if err := s.checkSnapshotSpace(info); err != nil {
		return nil, err
	}
	// The server has one child at a time, and a stalled replica could occupy it.
	if err := errors.Join(s.client.set(ctx, disklessSync), s.endChildren(ctx)); err != nil {
		return nil, err
	}
	setup := []command{{"replconf", "capa", "eof"}, {"replconf", "rdb-only", 1}}
	if version := info["valkey_version"]; version != "" && !strings.HasPrefix(version, "7.") {
		setup = append(setup, command{"replconf", "version", version}) // or Valkey would use an older file format
	}
	conn, err := s.client.stream(ctx, s.account, setup...)
	if err != nil {
		return nil, err
	}
	if _, err := io.WriteString(conn, "*3\r\n$5\r\nPSYNC\r\n$1\r\n?\r\n$2\r\n-1\r\n"); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

// receiveSnapshot replaces the snapshot file with the requested one, and closes the connection.
func (s *server) receiveSnapshot(ctx context.Context, conn net.Conn) error {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	temp := s.resolve(partialDump)
	return s.account.Do(func() error {
		f, err := destroy.Create(temp, 0o600, partialSnapshot)
		if err != nil {
			return err
		}
		if err := errors.Join(copySnapshot(f, watchedConn{conn}), f.Sync(), f.Close()); err != nil {
			return errors.Join(err, destroy.Remove(temp, partialSnapshot))
		}
		return errors.Join(os.Rename(temp, s.dump()), dbhost.Sync(s.resolve(".")))
	})
}

// watchedConn fails a read after snapshotSilence.
type watchedConn struct{ net.Conn }

func (c watchedConn) Read(p []byte) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(snapshotSilence)); err != nil {
		return 0, err
	}
	return c.Conn.Read(p)
}

// copySnapshot extracts the snapshot from the reply to PSYNC: "+FULLRESYNC ...", "$EOF:MARK", the data, and MARK. The
// server sends empty lines while it prepares.
func copySnapshot(w io.Writer, reply io.Reader) error {
	r := bufio.NewReader(reply)
	var mark []byte
	for mark == nil {
		raw, err := r.ReadSlice('\n')
		if err != nil {
			return fmt.Errorf("request a snapshot: %w", err)
		}
		line := strings.TrimSpace(string(raw))
		if text, ok := strings.CutPrefix(line, "$EOF:"); ok && len(text) == markBytes {
			mark = []byte(text)
		} else if line != "" && !strings.HasPrefix(line, "+FULLRESYNC ") {
			return fmt.Errorf("request a snapshot: the server answers %.200q", line)
		}
	}
	buf := make([]byte, 256<<10)
	for buffered := 0; ; {
		n, err := r.Read(buf[buffered:])
		if buffered += n; buffered >= markBytes {
			data, tail := buf[:buffered-markBytes], buf[buffered-markBytes:buffered]
			if _, err := w.Write(data); err != nil || bytes.Equal(tail, mark) {
				return err
			}
			buffered = copy(buf, tail)
		}
		if err != nil {
			return fmt.Errorf("the snapshot is incomplete (see Redis's log): %w", err)
		}
	}
}
