package redis

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"
)

// This file reads the source's side of an audit from the frozen server, after the flip. The code is independent of
// Cutover, so the audit also sees the writes that Cutover has missed, or has failed to stop.

const (
	tallyTimeout = 10 * time.Second
	// tailBytes of the replication stream hold the pings of half a day.
	tailBytes = 64 << 10
)

// tally summarizes a server's data and replication position after the last write.
type tally struct {
	Counts keyCounts `json:"census"`
	// History is the replication ID.
	History string `json:"history"`
	// Offset is where the last write ends in the replication stream. Zero means unknown.
	Offset uint64 `json:"offset"`
}

// takeTally returns nil unless the process that Cutover froze still answers. A restarted one may lack writes.
func (s *server) takeTally(ctx context.Context) *tally {
	ctx, cancel := context.WithTimeout(ctx, tallyTimeout)
	defer cancel()
	if s.connect(ctx) != nil {
		return nil
	}
	text, err := s.client.text(ctx, "info")
	info := settings{}
	for line := range strings.SplitSeq(text, "\r\n") {
		name, value, _ := strings.Cut(line, ":")
		info[name] = value
	}
	if err != nil || info["run_id"] != s.Freeze.Run {
		return nil
	}
	t := &tally{Counts: keyCountsOf(info), History: info["master_replid"]}
	end, _ := strconv.ParseUint(info["master_repl_offset"], 10, 64) // the server prints plain numbers
	backlog, _ := strconv.ParseUint(info["repl_backlog_histlen"], 10, 64)
	if tail, err := s.readBacklog(ctx, t.History, end, min(backlog, end, tailBytes)); err == nil {
		t.Offset = lastWrite(tail, end)
	}
	return t
}

// readBacklog returns the n bytes of the replication stream that end at an offset, as a replica would get them.
func (s *server) readBacklog(ctx context.Context, history string, end, n uint64) ([]byte, error) {
	if n == 0 {
		return nil, nil // without a backlog, the request would start a snapshot
	}
	conn, err := s.client.stream(ctx, s.account, command{"ping"})
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	first := strconv.FormatUint(end-n+1, 10) // the stream's first byte has the offset 1
	const psync = "*3\r\n$5\r\nPSYNC\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n"
	if _, err := fmt.Fprintf(conn, psync, len(history), history, len(first), first); err != nil {
		return nil, err
	}
	r := bufio.NewReader(conn)
	if reply, err := r.ReadSlice('\n'); err != nil || !bytes.HasPrefix(reply, []byte("+CONTINUE")) {
		return nil, errors.Join(fmt.Errorf("the server answers %.200q", reply), err)
	}
	tail := make([]byte, n)
	_, err = io.ReadFull(r, tail)
	return tail, err
}

// keepalives are the commands in a replication stream that change nothing. A frozen server still pings its replicas, so
// the server's offset grows beyond the offset of a detached standby.
var keepalives = []string{"*1\r\n$4\r\nping\r\n", "*3\r\n$8\r\nreplconf\r\n$6\r\ngetack\r\n$1\r\n*\r\n"}

// lastWrite returns the offset at which the last write ends, given the stream's tail up to the offset end. It returns
// zero if the tail may hold only keepalives.
func lastWrite(tail []byte, end uint64) uint64 {
	for rest := tail; ; {
		before := len(rest)
		for _, keepalive := range keepalives {
			n := min(len(keepalive), len(rest)) // the tail may begin inside a command
			if bytes.EqualFold(rest[len(rest)-n:], []byte(keepalive[len(keepalive)-n:])) {
				rest = rest[:len(rest)-n]
			}
		}
		switch len(rest) {
		case 0:
			return 0
		case before:
			return end - uint64(len(tail)-len(rest))
		}
	}
}
