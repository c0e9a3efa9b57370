package redis

import (
	"context"
	"fmt"
	"net"
	"sync"

	"github.com/dustin/go-humanize"
	redigo "github.com/gomodule/redigo/redis"
)

// A source buffers what a standby has not read, and disconnects it if that exceeds a limit. To the standby this looks
// like a network failure, and Redis 7.0 keeps no counter of it. The offsets at each connection tell the two apart.

// sourceMark is the state of the source when the standby connected.
type sourceMark struct {
	run           string // the source's process
	offset, limit uint64
}

// bufferWatch remembers the standby's two latest connections.
type bufferWatch struct {
	mu               sync.Mutex
	previous, latest sourceMark
}

type dialFunc = func(context.Context) (net.Conn, error)

// wrap returns a dial function that also records the source's offset and buffer limit at each new connection.
func (w *bufferWatch) wrap(dial dialFunc) dialFunc {
	return func(ctx context.Context) (net.Conn, error) {
		var mark sourceMark // an unreachable source explains any lag
		defer func() { w.add(mark) }()
		conn, err := dial(ctx)
		if err != nil {
			return nil, err
		}
		if mark, err = markOf(ctx, &client{conn: redigo.NewConn(conn, 0, 0)}); err != nil && !refused(err, "") {
			_ = conn.Close()
			return nil, err
		}
		return conn, nil
	}
}

func markOf(ctx context.Context, source *client) (sourceMark, error) {
	limits, err := source.get(ctx, bufferLimits)
	if err != nil {
		return sourceMark{}, err
	}
	_, limit, _ := parseLimit(replicaLimit(limits[bufferLimits]))
	info, err := source.info(ctx)
	return sourceMark{run: info["run_id"], offset: info.number("master_repl_offset"), limit: limit}, err
}

func (w *bufferWatch) add(mark sourceMark) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.previous, w.latest = w.latest, mark
}

// overrun returns an error if the standby's previous connection appears to have overrun the source's output buffer.
// Each overrun is reported once. applied is the standby's offset.
func (w *bufferWatch) overrun(applied uint64) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	previous, latest := w.previous, w.latest
	w.previous = sourceMark{}
	// The limit counts allocated memory, which is more than the bytes of the stream.
	if previous.limit == 0 || previous.run != latest.run ||
		latest.offset < max(previous.offset, applied)+previous.limit/4*3 {
		return nil
	}
	return fmt.Errorf("writes outpace the standby, and have overrun the source's buffer of %s: raise "+
		"copy_rate_per_node, or the replica class of %s on the source, or move under fewer writes",
		humanize.IBytes(previous.limit), bufferLimits)
}
