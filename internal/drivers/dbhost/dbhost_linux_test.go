package dbhost

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestParse(t *testing.T) {
	got, err := Parse("bin=/opt/pg+ext/bin&port=5500&host=db1&systemd=false", "node-1", "/state")
	want := Host{Address: "db1", Advertised: "node-1", StateDir: "/state", Bin: "/opt/pg+ext/bin", Port: 5500}
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
	for options, want := range map[string]string{
		"password=hunter2": "password_file", "port=70000": "65535", "bin=bin": "absolute", "user": "one value",
		"port=1&port=2": "one value", "systemd=maybe": "true or false", "port=1;user=a": "KEY=VALUE",
	} {
		_, err := Parse(options, "", "")
		if text := fmt.Sprint(err); !strings.Contains(text, want) || strings.Contains(text, "hunter2") {
			t.Errorf("%s: %v", options, err)
		}
	}
}

func TestPasswordFile(t *testing.T) {
	dir := t.TempDir()
	host := Host{PasswordFile: filepath.Join(dir, "{topic}")}
	for text, want := range map[string]string{
		"a b ": "a b ", "\ufeffpw\r\n": "pw", "\n": "", "a\nb": "", "p\x00w\x00": "",
	} {
		must.OK(t, os.WriteFile(filepath.Join(dir, "shop"), []byte(text), 0o600))
		if got, err := host.Password("shop/3"); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v", text, got, err)
		}
	}
}

func TestRebind(t *testing.T) {
	got, err := Host{Address: "127.0.0.9", Advertised: "127.0.0.1"}.Rebind(t.Context(),
		[]string{"127.0.0.1", "-::1", "10.0.0.1", "old"}, []string{"old", "10.0.0.1"}, "")
	if err != nil || !slices.Equal(got, []string{"127.0.0.1", "-::1", "127.0.0.9"}) {
		t.Error(got, err)
	}
}

func TestAccountDoesNotBorrowTheAgentsPrivileges(t *testing.T) {
	if os.Geteuid() != 0 {
		if _, err := Lookup("root"); !strings.Contains(fmt.Sprint(err), "run the agent as root") {
			t.Errorf("an unprivileged agent got another user's account: %v", err)
		}
		return
	}
	account, err := Lookup("nobody")
	must.OK(t, err)
	private := filepath.Join(t.TempDir(), "private")
	must.OK(t, os.WriteFile(private, nil, 0o660))
	var callers sync.WaitGroup
	for range 50 {
		callers.Go(func() {
			if _, err := account.ReadFile(private); !errors.Is(err, fs.ErrPermission) {
				t.Errorf("reading as nobody: %v", err)
			}
			if _, err := os.ReadFile(private); err != nil {
				t.Errorf("reading as the agent: %v", err)
			}
		})
	}
	callers.Wait()
}

func TestRelayServesOnlyItsStandby(t *testing.T) {
	dial := func(context.Context) (net.Conn, error) {
		near, far := net.Pipe()
		go func() {
			_, _ = io.WriteString(far, "last write")
			_ = far.Close()
		}()
		return near, nil
	}
	for standby, want := range map[Process]string{processOf(os.Getpid()): "last write", {}: ""} {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		must.OK(t, err)
		relay := NewRelay(listener, dial, standby.Dialed)
		conn, err := net.Dial("tcp", listener.Addr().String())
		must.OK(t, err)
		if got, err := io.ReadAll(conn); err != nil || string(got) != want {
			t.Errorf("got %q, %v; want %q", got, err, want)
		}
		relay.Close()
		must.OK(t, conn.Close())
	}
}
