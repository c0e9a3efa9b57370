package drivertest_test

import (
	"bytes"
	"context"
	"errors"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/driver/drivertest"
	"github.com/naradctl/naradctl-plane/test/linestore"
)

// flawedReplicator is a replicating store with at most one flaw.
type flawedReplicator struct {
	linestore.Store
	flaw string
}

func (f *flawedReplicator) Prove(ctx context.Context, p driver.Partition, final driver.Final) error {
	switch f.flaw {
	case "ignores the position":
		final.Position %= 1 << 30
	case "ignores the history":
		final.History = strings.TrimPrefix(final.History, "1")
	case "promotes early":
		return errors.Join(f.Store.Prove(ctx, p, final), f.Open(ctx, p, false))
	case "loses the tail":
		if err := f.Store.Prove(ctx, p, final); err != nil {
			return err
		}
		return os.Truncate(filepath.Join(p.Directory, linestore.DataFile), int64(final.Position)/2)
	}
	return f.Store.Prove(ctx, p, final)
}

func (f *flawedReplicator) Cutover(ctx context.Context, p driver.Partition) (driver.Final, error) {
	final, err := f.Store.Cutover(ctx, p)
	if f.flaw == "keeps writing" {
		err = f.Open(ctx, p, false)
	}
	return final, err
}

func (f *flawedReplicator) Inventory(_ context.Context, p driver.Partition) ([]byte, error) {
	switch f.flaw {
	case "none":
		return os.ReadFile(filepath.Join(p.Directory, linestore.DataFile))
	case "raises false alarms":
		return nil, nil
	}
	return nil, errors.ErrUnsupported
}

func (f *flawedReplicator) Audit(_ context.Context, p driver.Partition, inventory []byte) ([]driver.Difference, error) {
	data, err := os.ReadFile(filepath.Join(p.Directory, linestore.DataFile))
	if err != nil || bytes.Equal(data, inventory) {
		return nil, err
	}
	return []driver.Difference{{Item: "lines", Detail: "differ"}}, nil
}

func (f *flawedReplicator) Probe(ctx context.Context, p driver.Partition) error {
	if f.flaw == "always healthy" {
		return nil
	}
	return f.Store.Probe(ctx, p)
}

// TestOptionalChecks runs over the wire, so it also covers the client, the handler and their stream endpoints.
func TestOptionalChecks(t *testing.T) {
	t.Parallel()
	for flaw, want := range map[string]string{
		"none":                 "",
		"ignores the position": "a standby that is behind",
		"ignores the history":  "a standby of another history",
		"promotes early":       "acknowledged by a proven partition",
		"loses the tail":       "acknowledged writes are missing",
		"keeps writing":        "acknowledged by a frozen partition",
		"raises false alarms":  "the audit of the move has failed: lines: differ",
		"always healthy":       "the probe of a closed partition succeeded",
	} {
		t.Run(flaw, func(t *testing.T) {
			t.Parallel()
			store := &flawedReplicator{flaw: flaw}
			server := httptest.NewServer(driver.Handler(store))
			defer server.Close()
			client, err := driver.Dial(server.Listener.Addr().String(), 1)
			if err != nil {
				t.Fatal(err)
			}
			defer client.Shutdown()
			var failed, passed string
			subject := drivertest.Subject{Driver: client, Dir: t.TempDir(), Write: store.Write, Read: store.Read}
			if _, err := drivertest.Run(t.Context(), subject, func(r drivertest.Result) {
				if r.Failed() {
					failed += r.Check + ": " + r.Problem + "\n"
				} else if !r.LeftOut {
					passed += r.Check + "\n"
				}
			}); err != nil {
				t.Fatal(err)
			}
			if !strings.Contains(failed, want) ||
				want == "" && (failed != "" || !strings.Contains(passed, "a warm move")) {
				t.Errorf("want failure %q; failed:\n%s\npassed:\n%s", want, failed, passed)
			}
			if store.Busy() {
				t.Error("the suite left a standby or a prepared source behind")
			}
		})
	}
}
