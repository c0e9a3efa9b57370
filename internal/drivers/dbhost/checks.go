package dbhost

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"strconv"
	"syscall"

	"github.com/dustin/go-humanize"
	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/errtext"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

// Messages returns the text of each error that is not nil. The commands that the errors offer reach a dry run through
// ctx: see errtext.Report.
func Messages(ctx context.Context, errs ...error) []string {
	var out []string
	for _, err := range errs {
		if cmdline.HasMessage(err) {
			out = append(out, errtext.Report(ctx, cmdline.Sprintf("%v", err)))
		} else if err != nil {
			out = append(out, err.Error())
		}
	}
	return out
}

// CheckPort verifies that a server could listen on an address. "*" means all addresses.
func CheckPort(host string, port int) error {
	if host == "*" {
		host = ""
	}
	address := net.JoinHostPort(host, strconv.Itoa(port))
	listener, err := net.Listen("tcp", address)
	if errors.Is(err, syscall.EADDRINUSE) {
		return fmt.Errorf("%s: %w by %s: the two need different nodes or ports", address, syscall.EADDRINUSE,
			portHolder(host, port))
	}
	if errors.Is(err, syscall.EADDRNOTAVAIL) {
		return fmt.Errorf("the server cannot listen on %s here, because this host lacks that address: remove it from "+
			"the server's configuration, give this host an address in its subnet, or set the store's host option",
			address)
	}
	if err != nil {
		return fmt.Errorf("the server cannot listen on %s here: bind it to all addresses or to its node's address, "+
			"which the store's host option overrides: %w", address, err)
	}
	return listener.Close()
}

// portHolder names the server that listens on an address, or else the command that shows it.
func portHolder(host string, port int) string {
	ip, _ := netip.ParseAddr(host) // a host name or a wildcard matches every address
	server, dir, ok := openfiles.ListenerOn(netip.AddrPortFrom(ip, uint16(port)))
	switch {
	case !ok:
		return fmt.Sprintf("another server (see ss -ltnp sport = :%d)", port)
	case dir == "" || dir == "/":
		return server.String()
	}
	return fmt.Sprintf("%s in %s", server, dir)
}

// CheckMemory verifies that the host has at least needed bytes of memory available.
func CheckMemory(needed uint64) error {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return err
	}
	info, err := proc.Meminfo()
	if err != nil || info.MemAvailableBytes == nil || *info.MemAvailableBytes >= needed {
		return err
	}
	return fmt.Errorf("the server needs %s of memory, but only %s is available: free memory or choose another node",
		humanize.IBytes(needed), humanize.IBytes(*info.MemAvailableBytes))
}

// CheckReach verifies that the account can traverse the existing parents of a data directory.
func (a Account) CheckReach(dir string) error {
	return a.Do(func() error {
		if _, err := os.Lstat(dir); errors.Is(err, fs.ErrPermission) {
			return fmt.Errorf("user %s cannot reach %s: let that user traverse the parent directories, or choose "+
				"another --dir or agent.stores_dir, such as /var/lib/naradctl-plane-stores", a.Name, dir)
		}
		return nil
	})
}

// CanRead reports whether the account may read a path.
func (a Account) CanRead(path string) bool { return a.access(path, unix.R_OK) == nil }

// CanWrite reports whether the account may write to a path. A read-only mount does not count against it: systemd
// shows most of the host read-only to the agent, but not to the servers.
func (a Account) CanWrite(path string) bool {
	err := a.access(path, unix.W_OK)
	return err == nil || errors.Is(err, syscall.EROFS)
}

func (a Account) access(path string, mode uint32) error {
	return a.Do(func() error { return unix.Faccessat(unix.AT_FDCWD, path, mode, unix.AT_EACCESS) })
}
