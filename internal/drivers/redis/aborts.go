package redis

import (
	"bytes"
	"errors"
	"net"
	"sync"
	"sync/atomic"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// A source whose fork is killed closes the standby's connection. To the standby this looks like a network failure, and
// INFO does not show the cause. Only the source's driver sees which side closed first, and therefore counts the aborts
// in spec.Aborts.

var errSnapshotAborted = errors.New("the source has aborted the snapshot for the standby: see Redis's log there, and " +
	"check that its fork is not killed for lack of memory")

// abortCount counts the snapshots that a source's process has aborted. A snapshot that ends because the process exits
// does not count.
type abortCount struct {
	mu      sync.Mutex
	process dbhost.Process
	count   uint64
}

func (a *abortCount) add(p dbhost.Process) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.process != p {
		a.process, a.count = p, 0
	}
	a.count++
}

func (a *abortCount) of(p dbhost.Process) uint64 {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.process != p {
		return 0
	}
	return a.count
}

// sourceStream is a standby's connection to the source. It calls aborted if the server ends it during the initial copy.
type sourceStream struct {
	net.Conn
	aborted func()
	// loadedOrEnded is set once the standby has loaded its snapshot, or either side has ended the stream.
	loadedOrEnded atomic.Bool
}

func (c *sourceStream) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if err != nil && !c.loadedOrEnded.Swap(true) {
		c.aborted()
	}
	return n, err
}

func (c *sourceStream) Write(p []byte) (int, error) {
	if bytes.Contains(p, []byte("\r\nACK\r\n")) { // the first REPLCONF ACK follows the load
		c.loadedOrEnded.Store(true)
	}
	return c.Conn.Write(p)
}

func (c *sourceStream) CloseWrite() error {
	c.loadedOrEnded.Store(true)
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return c.Conn.Close()
}

func (c *sourceStream) Close() error {
	c.loadedOrEnded.Store(true)
	return c.Conn.Close()
}

// abortWatch is the destination's view of an abortCount.
type abortWatch struct {
	seen uint64
	// overruns is how many coming aborts have already been reported as overruns of the source's buffer.
	overruns uint64
}

// unexplained takes the source's latest count, and reports whether it includes a new abort of unknown cause.
func (w *abortWatch) unexplained(count uint64) bool {
	if count < w.seen {
		w.seen = 0 // the source or its agent has restarted
	}
	added := count - w.seen
	explained := min(added, w.overruns)
	w.seen, w.overruns = count, w.overruns-explained
	return added > explained
}
