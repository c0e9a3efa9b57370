package dial

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/naradctl/naradctl-plane/test/rig/need"
)

const testHost = "agent.invalid."

// nameserver returns a connection that answers one query after a delay: with 127.0.0.last, or with "no such host" if
// last is zero.
func nameserver(ctx context.Context, delay time.Duration, last byte) (net.Conn, error) {
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(delay):
	}
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		query := make([]byte, 512)
		if _, err := server.Read(query); err != nil {
			return
		}
		const header = 2 + 12 // including the length
		question := query[header : header+bytes.IndexByte(query[header:], 0)+5]
		reply := append([]byte{query[2], query[3], 0x85, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}, question...)
		if last == 0 {
			reply[3] |= 3
		} else if typeA := question[len(question)-3] == 1; typeA {
			reply[7] = 1
			reply = append(reply, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 127, 0, 0, last)
		}
		_, _ = server.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(reply))), reply...))
	}()
	return client, nil
}

// wantLookup fails the test unless the lookup of testHost returns 127.0.0.last within 20 s.
func wantLookup(t *testing.T, when string, n *name, r *net.Resolver, last byte) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if ips, err := n.resolve(ctx, r, testHost); err != nil || ips[0].As4()[3] != last {
		t.Fatalf("%s: got %v (%v), want 127.0.0.%d", when, ips, err, last)
	}
}

// The test runs in a mount namespace, because package net takes its nameservers only from /etc/resolv.conf.
func TestDeadNameserversAreSkipped(t *testing.T) {
	const isolated = "DIAL_TEST_ISOLATED"
	if os.Getenv(isolated) == "" {
		need.Available(t, "a mount namespace", exec.Command("unshare", "-m", "true").Run())
		conf := filepath.Join(t.TempDir(), "resolv.conf")
		text := "nameserver 127.0.0.1\nnameserver 127.0.0.2\nnameserver 127.0.0.3\noptions timeout:30\n"
		if err := os.WriteFile(conf, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command("unshare", "-m", "sh", "-c", `mount --bind "$0" /etc/resolv.conf && exec "$@"`,
			conf, os.Args[0], "-test.run", t.Name())
		cmd.Env = append(os.Environ(), isolated+"=1")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return
	}
	for when, servers := range map[string][maxNameservers]struct {
		delay time.Duration
		last  byte
	}{
		"the first is dead":                  {{time.Hour, 1}, {0, 7}, {time.Hour, 1}},
		"two are dead":                       {{time.Hour, 1}, {time.Hour, 1}, {0, 7}},
		"only the slow first knows the name": {{2 * hedgeAfter, 7}, {0, 0}, {0, 0}},
	} {
		r := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, address string) (net.Conn, error) {
			s := servers[netip.MustParseAddrPort(address).Addr().As4()[3]-1]
			return nameserver(ctx, s.delay, s.last)
		}}
		wantLookup(t, when, new(name), r, 7)
	}

	splitHorizon := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, address string) (net.Conn, error) {
		if address == "127.0.0.1:53" {
			return nameserver(ctx, 2*hedgeAfter, 7)
		}
		return nameserver(ctx, 0, 9)
	}}
	known := &name{known: []netip.Addr{netip.MustParseAddr("127.0.0.7")}}
	wantLookup(t, "the first is slow, and the others disagree", known, splitHorizon, 7)
}

func TestPreviousAnswerBridgesSlowLookups(t *testing.T) {
	var last atomic.Int32 // negative while the nameservers fail
	var slow sync.RWMutex // locked while the nameservers hang
	r := &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		slow.RLock()
		defer slow.RUnlock()
		if last.Load() < 0 {
			return nil, errors.New("connection refused")
		}
		return nameserver(ctx, 0, byte(last.Load()))
	}}
	n := new(name)
	// abandon completes a lookup whose caller has given up.
	abandon := func(answer int32) {
		last.Store(answer)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		slow.Lock()
		_, _ = n.resolve(ctx, r, testHost)
		n.mu.Lock()
		l := n.running
		n.mu.Unlock()
		slow.Unlock()
		<-l.done
	}
	abandon(1)
	abandon(0)
	if ips, err := n.resolve(t.Context(), r, testHost); err == nil {
		t.Fatalf("a deleted name resolves to %v", ips)
	}
	abandon(1)
	abandon(2)
	abandon(-1)
	wantLookup(t, "failing nameservers", n, r, 2)
	slow.Lock()
	defer slow.Unlock()
	wantLookup(t, "hanging nameservers", n, r, 2)
}

func TestSilentAddressDoesNotHideTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent, refusing, open := netip.IPv6Loopback(), netip.IPv6Unspecified(), netip.IPv4Unspecified()
		began := time.Now()
		_, err := firstConnection(t.Context(), []netip.Addr{silent, refusing, open, silent},
			func(ctx context.Context, ip netip.Addr) (net.Conn, error) {
				switch ip {
				case open:
					conn, _ := net.Pipe()
					return conn, nil
				case silent:
					<-ctx.Done()
				}
				return nil, errors.New("no connection")
			})
		if err != nil || time.Since(began) != nextAddressAfter {
			t.Errorf("after %s: %v", time.Since(began), err)
		}
	})
}
