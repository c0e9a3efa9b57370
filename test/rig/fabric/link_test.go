package fabric

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"io/fs"
	"net"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

func TestLinkDelaysTheHandshakeAndCarriesAStream(t *testing.T) {
	if !Isolated() {
		code, err := Isolate("-test.run=^"+t.Name()+"$", "-test.v")
		need.Available(t, "namespaces", err)
		if code != 0 {
			t.Errorf("the isolated test exited with %d", code)
		}
		return
	}
	link, err := NewLink()
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist) {
		need.Available(t, "a TUN device", err)
	}
	must.Do(err)
	defer func() { must.Do(link.Close()) }()
	const rtt = 20 * time.Millisecond
	link.SetRTT(rtt)
	listener, far, err := link.Listen()
	must.Do(err)
	defer listener.Close()

	start := time.Now()
	client := must.Get(net.DialTimeout("tcp", far, time.Minute))
	if elapsed := time.Since(start); elapsed < rtt { // load can only make it longer
		t.Errorf("the handshake took %s, want at least %s", elapsed, rtt)
	}
	server := must.Get(listener.Accept())
	sent := make([]byte, 1<<20)
	must.Get(rand.Read(sent))
	var sending errgroup.Group
	sending.Go(func() error {
		_, err := server.Write(sent)
		return errors.Join(err, server.Close())
	})
	must.Do(client.SetDeadline(time.Now().Add(time.Minute)))
	received := must.Get(io.ReadAll(client))
	must.Do(errors.Join(sending.Wait(), client.Close()))
	if !bytes.Equal(received, sent) {
		t.Errorf("received %d bytes that differ from the %d sent", len(received), len(sent))
	}
}
