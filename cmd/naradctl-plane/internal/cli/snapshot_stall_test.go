package cli

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/naradctl/naradctl-plane/client"
)

func TestStalledBackupEnds(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "backup"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	synctest.Test(t, func(t *testing.T) {
		silent := func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			go func() { _, _ = io.Copy(io.Discard, far) }()
			return near, nil
		}
		c, err := client.New(client.Options{Controllers: []string{"silent.invalid:1"}, DialContext: silent})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if err := receiveSnapshot(t.Context(), c.Cluster(), f); !errors.Is(err, errSnapshotStalled) {
			t.Errorf("got %v, want %v", err, errSnapshotStalled)
		}
	})
}
