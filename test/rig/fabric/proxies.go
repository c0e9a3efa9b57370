package fabric

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/time/rate"
)

// Proxies is a network of loopback addresses behind TCP proxies.
type Proxies struct {
	rules *rules
	wg    sync.WaitGroup
	life  context.Context // until Close
	end   context.CancelFunc
	mu    struct {
		sync.Mutex
		hosts     []string
		pids      map[int]string
		rates     map[string]*rate.Limiter
		sent      map[string]int
		listeners []net.Listener
		conns     map[net.Conn]struct{}
	}
}

// NewProxies returns an empty network.
func NewProxies(seed uint64) *Proxies {
	n := &Proxies{rules: newRules(seed)}
	n.mu.pids = map[int]string{os.Getpid(): Clients}
	n.mu.sent = map[string]int{}
	n.mu.rates = map[string]*rate.Limiter{}
	n.mu.conns = map[net.Conn]struct{}{}
	n.life, n.end = context.WithCancel(context.Background())
	return n
}

// ipOf gives each host its own loopback address, so that certificates can tell hosts apart.
func (n *Proxies) ipOf(host string) string {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !slices.Contains(n.mu.hosts, host) {
		n.mu.hosts = append(n.mu.hosts, host)
	}
	i := slices.Index(n.mu.hosts, host)
	return fmt.Sprintf("127.78.%d.%d", i/250, i%250+1)
}

// Kind implements Network.
func (n *Proxies) Kind() string { return "proxies" }

// Add implements Network.
func (n *Proxies) Add(host string) (Place, error) {
	front, err := net.Listen("tcp4", n.ipOf(host)+":0")
	if err != nil {
		return Place{}, fmt.Errorf("host %s: %w", host, err)
	}
	// The daemon binds this port after it is closed here. The kernel is unlikely to reuse it in between.
	behind, err := net.Listen("tcp4", n.ipOf(host)+":0")
	if err != nil {
		return Place{}, errors.Join(fmt.Errorf("host %s: %w", host, err), front.Close())
	}
	target := behind.Addr().String()
	if err := behind.Close(); err != nil {
		return Place{}, errors.Join(err, front.Close())
	}
	n.mu.Lock()
	n.mu.listeners = append(n.mu.listeners, front)
	n.mu.Unlock()
	n.wg.Go(func() { n.accept(front, host, target) })
	start := func(cmd *exec.Cmd) error {
		// The lock keeps a connection from being looked up before its process is known.
		n.mu.Lock()
		defer n.mu.Unlock()
		if err := cmd.Start(); err != nil {
			return err
		}
		n.mu.pids[cmd.Process.Pid] = host
		return nil
	}
	return Place{Listen: target, Advertise: front.Addr().String(), Start: start}, nil
}

func (n *Proxies) accept(l net.Listener, host, target string) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		n.wg.Go(func() { n.serve(c, host, target) })
	}
}

// dialler returns the host that opened a connection, or "" for an unknown process.
func (n *Proxies) dialler(c net.Conn) string {
	local, err1 := netip.ParseAddrPort(c.RemoteAddr().String())
	remote, err2 := netip.ParseAddrPort(c.LocalAddr().String())
	if err1 != nil || err2 != nil {
		return ""
	}
	n.mu.Lock()
	pids := maps.Clone(n.mu.pids)
	n.mu.Unlock()
	return pids[socketOwner(local, remote, slices.Sorted(maps.Keys(pids)))]
}

// track registers a connection, so that Close ends it; false when the network is closed.
func (n *Proxies) track(c net.Conn) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.life.Err() != nil {
		return false
	}
	n.mu.conns[c] = struct{}{}
	return true
}

func (n *Proxies) untrack(c net.Conn) {
	_ = c.Close()
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.mu.conns, c)
}

func (n *Proxies) serve(c net.Conn, host, target string) {
	defer n.untrack(c)
	if !n.track(c) {
		return
	}
	from := n.dialler(c)
	// Hold the connection while the link is cut in either direction.
	if !n.open(from, host) || !n.open(host, from) {
		return
	}
	up, err := net.Dial("tcp4", target)
	if err != nil {
		return
	}
	defer n.untrack(up)
	if !n.track(up) {
		return
	}
	var both sync.WaitGroup
	both.Go(func() { n.pipe(from, host, c, up) })
	both.Go(func() { n.pipe(host, from, up, c) })
	both.Wait()
}

// open waits until a link is not cut; false when the network closes.
func (n *Proxies) open(from, to string) bool {
	for n.rules.between(from, to).Cut && n.life.Err() == nil {
		time.Sleep(5 * time.Millisecond)
	}
	return n.life.Err() == nil
}

// Set implements Network.
func (n *Proxies) Set(from, to string, r Rule) { n.rules.set(from, to, r) }

// Rate implements Network.
func (n *Proxies) Rate(host string, bytesPerSecond int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.mu.rates, host)
	if bytesPerSecond > 0 {
		n.mu.rates[host] = rate.NewLimiter(rate.Limit(bytesPerSecond), pieceSize)
	}
}

// send counts a host's outbound bytes, and returns its rate limit, or nil.
func (n *Proxies) send(host string, bytes int) *rate.Limiter {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.sent[host] += bytes
	return n.mu.rates[host]
}

// Sent returns how many bytes a host has sent.
func (n *Proxies) Sent(host string) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.sent[host]
}

// Heal implements Network.
func (n *Proxies) Heal() {
	n.rules.clear()
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.mu.rates)
}

// Close implements Network.
func (n *Proxies) Close() error {
	n.mu.Lock()
	n.end()
	var errs []error
	for _, l := range n.mu.listeners {
		errs = append(errs, l.Close())
	}
	for c := range n.mu.conns {
		_ = c.Close()
	}
	n.mu.Unlock()
	n.wg.Wait()
	return errors.Join(errs...)
}

const (
	// pieceSize is the size of a proxy's reads.
	pieceSize = 32 << 10
	// retransmitDelay is the delay that a lost packet adds: the kernel's minimum retransmission timeout.
	retransmitDelay = 200 * time.Millisecond
	// inFlight bounds the pieces that a delayed link holds.
	inFlight = 64
)

type piece struct {
	bytes []byte
	due   time.Time
}

// pipe forwards one direction of a connection, with the link's delays. It closes both directions when it ends.
func (n *Proxies) pipe(from, to string, in, out net.Conn) {
	late := make(chan piece, inFlight)
	done := make(chan struct{})
	go func() {
		defer close(done)
		n.deliver(from, to, in, out, late)
	}()
	for {
		buf := make([]byte, pieceSize)
		k, err := in.Read(buf)
		if k > 0 {
			if l := n.send(from, k); l != nil {
				_ = l.WaitN(context.Background(), k)
			}
			late <- piece{buf[:k], time.Now().Add(n.pieceDelay(from, to))}
		}
		if err != nil {
			if err != io.EOF {
				_ = out.Close()
			}
			break
		}
	}
	close(late)
	<-done
	_, _ = in.Close(), out.Close()
}

// pieceDelay returns the delay of one piece, including simulated retransmissions.
func (n *Proxies) pieceDelay(from, to string) time.Duration {
	rule := n.rules.between(from, to)
	rule.Cut = false
	var sum time.Duration
	n.rules.mu.Lock()
	defer n.rules.mu.Unlock()
	for rule.Loss > 0 && n.rules.rng.Float64() < min(rule.Loss, 0.9) {
		sum += retransmitDelay
	}
	if rule.Jitter > 0 {
		sum += time.Duration(n.rules.rng.Int64N(int64(rule.Jitter)))
	}
	return sum + rule.Delay
}

func (n *Proxies) deliver(from, to string, in, out net.Conn, late <-chan piece) {
	failed := false
	for p := range late {
		if failed {
			continue // keep draining, so that the reader does not block
		}
		if wait := time.Until(p.due); wait > 0 {
			time.Sleep(wait)
		}
		if n.open(from, to) {
			if _, err := out.Write(p.bytes); err == nil {
				continue
			}
		}
		// Further data cannot be delivered, so close the sender's connection.
		failed = true
		_ = in.Close()
	}
}

// socketOwner returns the process among pids that owns the socket with these addresses, or zero.
func socketOwner(local, remote netip.AddrPort, pids []int) int {
	inode := inodeOf(local, remote)
	if inode == "" {
		return 0
	}
	want := "socket:[" + inode + "]"
	// This process has the most sockets and usually the lowest id, so it is searched last.
	for _, pid := range slices.Backward(pids) {
		dir := filepath.Join("/proc", fmt.Sprint(pid), "fd")
		fds, err := os.ReadDir(dir)
		if err != nil {
			continue
		}
		for _, fd := range fds {
			if to, err := os.Readlink(filepath.Join(dir, fd.Name())); err == nil && to == want {
				return pid
			}
		}
	}
	return 0
}

// inodeOf looks a TCP socket up in the kernel's table.
func inodeOf(local, remote netip.AddrPort) string {
	// Reading the whole table is so slow that a burst of reconnects would time out and cause more of them.
	if s, err := netlink.SocketGet(net.TCPAddrFromAddrPort(local), net.TCPAddrFromAddrPort(remote)); err == nil {
		return fmt.Sprint(s.INode)
	}
	f, err := os.Open("/proc/net/tcp")
	if err != nil {
		return ""
	}
	defer f.Close()
	for lines := bufio.NewScanner(f); lines.Scan(); {
		fields := strings.Fields(lines.Text())
		if len(fields) > 9 && fields[1] == kernelAddress(local) && fields[2] == kernelAddress(remote) {
			return fields[9]
		}
	}
	return ""
}

// kernelAddress formats an address as /proc/net/tcp does: the IP in native byte order, and the port.
func kernelAddress(a netip.AddrPort) string {
	b := a.Addr().Unmap().As4()
	return fmt.Sprintf("%08X:%04X", binary.NativeEndian.Uint32(b[:]), a.Port())
}
