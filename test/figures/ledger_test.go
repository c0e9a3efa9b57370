package figures_test

import (
	"bytes"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/procfs"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

type verdict int

const (
	fine verdict = iota
	moving
	stalled
	degraded
	noLeader
)

var verdictNames = []string{"ok", "moving", "stalled", "degraded", "no leader"}

// script is what the story has done so far. The story changes it between stages.
type script struct {
	verdict verdict
	// draining, left, dead and full each name the node in that state, if there is one.
	draining, left, dead, full string
	// copying is set while moves copy at copyLimit.
	copying bool

	// The counts of records are keyed by the agent that the test called.
	accepted, queued, rerouted map[string]int
	// consumed and redelivered are keyed by the owner, and acked by the topic.
	consumed, redelivered, acked map[string]int
	// unreported is the size of what the dead node acknowledged just before it was killed.
	unreported int
	// lost is the number of records that the forced promotion lost, and lossText what the command printed.
	lost     int
	lossText string

	produceCalls, failedCalls int
	slowestFailure            time.Duration
	flipped, forced, restarts int

	certificateExpiry, caExpiry time.Time

	// The remaining figures cannot be observed from outside. They come from the API, so the test shows only that the
	// metrics agree with it.
	freezes                 []time.Duration
	retries, notCaughtUp    int
	firstRevision, revision int
}

// ledger combines the script with what the disks and the kernel show.
type ledger struct {
	script
	cluster *harness.Cluster
	// topics maps a topic's ID, as it appears in paths, to its name.
	topics map[string]string
	// firstCPU is each agent's CPU time when both Prometheus servers had first seen it.
	firstCPU map[string]float64

	mu        sync.Mutex
	samples   []sample
	recordsIn map[file]int
}

// sample has the staged bytes of each move at one time.
type sample struct {
	at     time.Time
	staged map[string]int
}

// truth is the state of the cluster at one moment. Partitions are keyed by name, such as "orders/3".
type truth struct {
	script
	partitions map[string]logCopy
	moves      map[string]move
	// daemons has those that run.
	daemons map[string]daemon
}

// logCopy is a partition's directory on one node.
type logCopy struct {
	node           string
	bytes, records int
}

type move struct {
	to           string
	copied, left int
	// rate is the growth of the staged copy per second.
	rate float64
}

type daemon struct {
	diskUsed, memory float64
	// cpu is the process's CPU time, and observedCPU the part that the Prometheus servers have certainly seen.
	cpu, observedCPU float64
}

// marker starts the value of every record.
const marker = "<ledger>"

// file identifies a file's contents: a log only grows, or is cut.
type file struct {
	path           string
	size, modified int64
}

// readCopy counts the bytes and the records in a directory, without knowing the log's format.
func (l *ledger) readCopy(node, dir string) (logCopy, error) {
	c := logCopy{node: node}
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		f := file{path, info.Size(), info.ModTime().UnixNano()}
		if _, counted := l.recordsIn[f]; !counted {
			data, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			l.recordsIn[f] = bytes.Count(data, []byte(marker))
		}
		c.bytes += int(f.size)
		c.records += l.recordsIn[f]
		return nil
	})
	return c, err
}

// copies reads the copies that an agent keeps in one place, "partitions" or "staging".
func (l *ledger) copies(agent *harness.Process, place string) (map[string]logCopy, error) {
	out := map[string]logCopy{}
	dirs, err := filepath.Glob(filepath.Join(agent.DataDir, "store", place, "*", "*"))
	for _, dir := range dirs {
		c, failed := l.readCopy(agent.Name, dir)
		if c.bytes > 0 || place == "partitions" {
			out[l.topics[filepath.Base(filepath.Dir(dir))]+"/"+filepath.Base(dir)] = c
		}
		err = errors.Join(err, failed)
	}
	return out, err
}

// truth reads the disks and the processes. It fails while the story's last step has not taken effect there.
func (l *ledger) truth() (truth, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := truth{l.script, map[string]logCopy{}, map[string]move{}, map[string]daemon{}}
	staged := map[string]logCopy{}
	for _, agent := range l.cluster.Agents {
		if agent.Name == l.left {
			continue // a node leaves once its old copies are audited, and may not have deleted them
		}
		owned, err := l.copies(agent, "partitions")
		arriving, failed := l.copies(agent, "staging")
		if err = errors.Join(err, failed); err != nil {
			return t, err
		}
		maps.Copy(staged, arriving)
		for name, c := range owned {
			// After a forced promotion the dead node has a copy too.
			if _, duplicate := t.partitions[name]; !duplicate || agent.Running() {
				t.partitions[name] = c
			}
		}
	}
	for name, c := range staged {
		t.moves[name] = move{to: c.node, copied: c.bytes, left: t.partitions[name].bytes - c.bytes}
	}
	for _, p := range slices.Concat(l.cluster.Controllers, l.cluster.Agents) {
		if !p.Running() {
			continue
		}
		d, err := readDaemon(p)
		if err != nil {
			return t, err
		}
		d.observedCPU = d.cpu - l.firstCPU[p.Name]
		t.daemons[p.Name] = d
	}
	if l.copying {
		return t, l.measureRates(t.moves)
	}
	return t, nil
}

// measureRates sets each move's rate from its growth since all moves were first seen, at least shortWindow ago.
func (l *ledger) measureRates(moves map[string]move) error {
	now := sample{time.Now(), map[string]int{}}
	for name, m := range moves {
		now.staged[name] = m.copied
	}
	l.samples = append(l.samples, now)
	for _, old := range l.samples {
		elapsed := now.at.Sub(old.at)
		if elapsed < shortWindow || len(old.staged) != len(moves) {
			continue
		}
		for name, m := range moves {
			m.rate = float64(m.copied-old.staged[name]) / elapsed.Seconds()
			moves[name] = m
		}
		return harness.Check(len(moves) > 0, "nothing is being copied")
	}
	return errors.New("the copy has not run long enough to have a rate")
}

func readDaemon(p *harness.Process) (daemon, error) {
	var disk syscall.Statfs_t
	if err := syscall.Statfs(p.DataDir, &disk); err != nil {
		return daemon{}, err
	}
	process, err := procfs.NewProc(p.PID())
	if err != nil {
		return daemon{}, err
	}
	stat, err := process.Stat()
	return daemon{
		diskUsed: 1 - float64(disk.Bavail)/float64(disk.Blocks),
		memory:   float64(stat.ResidentMemory()), cpu: stat.CPUTime(),
	}, err
}

func (t truth) hasLeader() bool { return t.verdict != noLeader }

// running returns the running daemons whose name starts with prefix.
func (t truth) running(prefix string) (names []string) {
	for name := range t.daemons {
		if strings.HasPrefix(name, prefix) {
			names = append(names, name)
		}
	}
	return names
}

// owned returns the partitions of a node, sorted.
func (t truth) owned(node string) (names []string) {
	for name, c := range t.partitions {
		if c.node == node {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// unavailable returns how many of a node's partitions cannot be fully read or written.
func (t truth) unavailable(node string) int { return len(t.owned(node)) * bit(t.isDown(node)) }

func (t truth) isDown(node string) bool { return node == t.dead || node == t.full }

func (t truth) allUnavailable() int { return len(t.owned(t.dead)) + len(t.owned(t.full)) }

func (t truth) records(topic string) (n int) {
	for name, c := range t.partitions {
		if strings.HasPrefix(name, topic+"/") {
			n += c.records
		}
	}
	return n
}

// lag is the lag of a topic's only group.
func (t truth) lag(topic string) int { return t.records(topic) - t.acked[topic] }

func (t truth) followerLag() int { return t.records("audit") - t.records("audit-copy") }

// size allows for rounding to two digits, and for what a dead node could not report.
func (t truth) size(bytes int) span {
	return between(0.94*float64(max(0, bytes-t.unreported)), 1.06*float64(bytes))
}

func (t truth) data() span {
	bytes := 0
	for _, c := range t.partitions {
		bytes += c.bytes
	}
	return t.size(bytes)
}

// waiting is the number of moves that are due and have not started.
func (t truth) waiting() span {
	if t.full != "" {
		return between(0, len(t.owned(t.full))) // the planner decides how many relieve the disk
	}
	return exactly(len(t.owned(t.draining)) - len(t.moves)*bit(t.draining != ""))
}

// leftToCopy covers the moves in flight and those that wait.
func (t truth) leftToCopy() span {
	bytes := 0
	for name, c := range t.partitions {
		if m, ok := t.moves[name]; ok {
			bytes += m.left
		} else if c.node == t.draining || c.node == t.full {
			bytes += c.bytes
		}
	}
	if t.full != "" {
		return between(0, t.size(bytes).hi)
	}
	return t.size(bytes)
}

// rateError is the tolerance of rates and times. It is well below a factor of two.
const rateError = 0.3

func (t truth) copyRate() span {
	rate := 0.0
	for _, m := range t.moves {
		rate += m.rate
	}
	return about(rate, rateError)
}

// timeLeft returns when the slowest move will end at its current rate. ends is false if the moves have no end.
func (t truth) timeLeft() (seconds span, ends bool) {
	longest := 0.0
	for _, m := range t.moves {
		longest = max(longest, float64(m.left)/m.rate)
	}
	return about(longest, rateError), t.copying || len(t.moves) == 0 && t.waiting().hi == 0
}

func total(counts map[string]int) (n int) {
	for _, count := range counts {
		n += count
	}
	return n
}
