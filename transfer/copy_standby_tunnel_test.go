package transfer_test

import (
	"bufio"
	"bytes"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/relay"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
)

// linkFault changes the blocks that the source's agent sends or receives on a replication stream.
type linkFault struct {
	send    func(block []byte) []byte
	receive func(block []byte)
}

type faultyStream struct {
	net.Conn
	linkFault
}

func (c faultyStream) Write(block []byte) (int, error) {
	out := block
	if c.send != nil && !bytes.HasPrefix(block, []byte("HTTP/")) {
		out = c.send(slices.Clone(block))
	}
	_, err := c.Conn.Write(out)
	return len(block), err
}

func (c faultyStream) Read(block []byte) (int, error) {
	n, err := c.Conn.Read(block)
	if c.receive != nil && n > 0 {
		c.receive(block[:n])
	}
	return n, err
}

func (c faultyStream) CloseWrite() error { return relay.CloseWrite(c.Conn) }

type faultyUpgrade struct {
	http.ResponseWriter
	linkFault
}

func (w faultyUpgrade) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffers, err := http.NewResponseController(w.ResponseWriter).Hijack()
	return faultyStream{conn, w.linkFault}, buffers, err
}

// breakLink gives a fault to the streams that are opened until the returned flag is set.
func (r *warmRig) breakLink(fault linkFault) (repaired *atomic.Bool) {
	repaired = new(atomic.Bool)
	r.a.wrap = func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			if req.Header.Get("Upgrade") != "" && !repaired.Load() {
				w = faultyUpgrade{w, fault}
			}
			next.ServeHTTP(w, req)
		})
	}
	return repaired
}

func TestI5ADamagedStreamHaltsItsMoveBeforeTheFreeze(t *testing.T) {
	flip := func(block []byte) { block[len(block)-1] ^= 1 }
	for name, fault := range map[string]linkFault{
		"changed":               {send: func(block []byte) []byte { flip(block); return block }},
		"shortened":             {send: func(block []byte) []byte { return block[:len(block)-1] }},
		"repeated":              {send: func(block []byte) []byte { return slices.Concat(block, block) }},
		"changed to the source": {receive: flip},
	} {
		t.Run(name, func(t *testing.T) {
			r := newWarmRig(t)
			repaired := r.breakLink(fault)
			r.held = true // a repeated block still delivers its original, so the standby might catch up
			r.start()
			eventually.Holds(t, "halted", func() bool {
				r.b.mover.SetSettings(skipBackoff(r.b))
				return progressOf(r.b, r.id).Phase == cluster.PhaseBlocked
			})
			text := progressOf(r.b, r.id).LastError
			if !strings.Contains(text, "from a to b was damaged in transit") || !strings.Contains(text, "move retry") {
				t.Errorf("the cause is %q", text)
			}
			r.wantStops(0, 0)
			repaired.Store(true)
			r.b.mover.Retry(r.id)
			awaitPhase(r.b, r.id, cluster.PhaseReady)
			r.p.cutOver(r.id)
			r.endsOn(r.b)
		})
	}
}

// Without the header, the source acts as it does for an older destination, and answers as an older source does.
func TestOlderAgentsReplicateWithoutChecksums(t *testing.T) {
	r := newWarmRig(t)
	var plain atomic.Bool
	observe := linkFault{send: func(block []byte) []byte {
		if bytes.Contains(block, bytes.Repeat([]byte("x"), 16<<10+1)) { // longer than a frame
			plain.Store(true)
		}
		return block
	}}
	r.a.wrap = func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			if req.Header.Get("Upgrade") != "" {
				req = req.Clone(req.Context())
				req.Header.Del("Narad-Checksums")
				w = faultyUpgrade{w, observe}
			}
			next.ServeHTTP(w, req)
		})
	}
	r.start()
	r.endsOn(r.b)
	r.wantStops(1, 0)
	if !plain.Load() {
		t.Error("the source has sent frames that were not requested")
	}
}

// A stream keeps the connection that it takes, so the freeze would have to open another.
func TestConnectionsAreOpenedAgainAfterAStreamTookOne(t *testing.T) {
	r := newWarmRig(t)
	var opened, openAtFreeze atomic.Bool
	r.a.wrap = func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			switch {
			case req.Header.Get("Upgrade") != "":
				opened.Store(false)
			case req.URL.Path == "/healthz":
				opened.Store(true)
			case strings.HasSuffix(req.URL.Path, "/PrepareHandoff"):
				openAtFreeze.Store(opened.Load())
			}
			next.ServeHTTP(w, req)
		})
	}
	r.held = true
	r.start()
	awaitPhase(r.b, r.id, cluster.PhaseReady)
	r.p.cutOver(r.id)
	r.endsOn(r.b)
	if !openAtFreeze.Load() {
		t.Error("no connection was opened between the last stream and the freeze")
	}
}
