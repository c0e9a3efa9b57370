package directory

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/drivers/execdriver"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// watched is a store that serves a real Redis. It has no background monitoring; the test calls Look.
type watched struct {
	*testing.T
	*Store
	ended       []cluster.PartitionID
	maintenance bool
}

func redis(t *testing.T) *watched {
	t.Helper()
	need.Programs(t, "redis-server", "redis-cli")
	socket := filepath.Join(t.TempDir(), "s")
	cli := "redis-cli -e -s " + socket + " "
	d, err := execdriver.New(execdriver.Commands{
		Version: "redis-server --version",
		Start:   cli + `ping || redis-server --port 0 --unixsocket ` + socket + ` --appendonly yes --daemonize yes --dir "{directory}"; until ` + cli + "ping; do sleep 0.05; done",
		Stop:    "! " + cli + "ping || " + cli + "shutdown",
	})
	must.OK(t, err)
	l := &watched{T: t}
	l.Store, err = Open(Options{
		Dir: t.TempDir(), Driver: d, Starts: true, Unwatched: true,
		Name:        func(cluster.PartitionID) (string, bool) { return "redis/0", true },
		Ended:       func(p cluster.PartitionID, _ bool) { l.ended = append(l.ended, p) },
		Maintenance: func() bool { return l.maintenance },
	})
	must.OK(t, err)
	must.OK(t, l.Create(part, topicID))
	must.OK(t, l.Open(part, 1))
	t.Cleanup(func() { _ = exec.Command("sh", "-c", cli+"shutdown nosave").Run() })
	return l
}

func (l *watched) servers() []openfiles.Process {
	l.Helper()
	p, err := openfiles.Servers(filepath.Join(l.root.activeDir(part), dataName))
	must.OK(l.T, err)
	return p
}

// kill kills the server, as the OOM killer would.
func (l *watched) kill() {
	l.Helper()
	for _, p := range l.servers() {
		must.OK(l.T, syscall.Kill(p.PID, syscall.SIGKILL))
		eventually.Holds(l.T, "its process has ended", func() bool { return !p.Runs() })
	}
}

// expectEnded calls Look and checks whether it reports the service as ended.
func (l *watched) expectEnded(ended bool) {
	l.Helper()
	l.ended = nil
	l.Look()
	c, err := l.Copies()
	must.OK(l.T, err)
	if told := len(l.ended) > 0; told != ended || c[0].Ended != ended {
		l.Fatalf("told of %v, and the copy is %+v; want %t", l.ended, c[0], ended)
	}
}

// holdRestartDelay keeps a restart delay that began after since from running out on a slow machine.
func holdRestartDelay(s *Store, since time.Time) {
	if due := &s.stateOf(part).service.due; s.stateOf(part).service.exits > 1 && due.Sub(since) >= pauseMin {
		*due = due.Add(time.Hour)
	}
}

// A service that exits is restarted, with a longer delay each time.
func TestAServiceThatEndedIsStartedAgain(t *testing.T) {
	l := redis(t)
	l.expectEnded(false)
	l.kill()
	l.expectEnded(true)
	l.Look()
	if len(l.ended) != 1 {
		t.Errorf("told %d times", len(l.ended))
	}
	must.OK(t, l.Open(part, 1))
	if len(l.servers()) != 1 {
		t.Fatal("it was not started again")
	}
	l.expectEnded(false)

	l.kill()
	killed := time.Now()
	l.expectEnded(true)
	holdRestartDelay(l.Store, killed)
	if err := l.Open(part, 1); cluster.ReasonOf(err) != cluster.ReasonBlocked ||
		!strings.Contains(err.Error(), "2 times in a row") || len(l.servers()) > 0 {
		t.Errorf("it ends again and again, and is started at once: %v", err)
	}
	l.stateOf(part).service.due = time.Now()
	must.OK(t, l.Open(part, 1))
	l.expectEnded(false)

	l.stateOf(part).service.opened = time.Now().Add(-2 * stableUptime)
	l.kill()
	l.expectEnded(true)
	must.OK(t, l.Open(part, 1))
}

func TestAnExitIsNoticedIfTheDirectoryIsMissing(t *testing.T) {
	l := redis(t)
	l.expectEnded(false)
	l.kill()
	dir := filepath.Join(l.root.activeDir(part), dataName)
	must.OK(t, os.Rename(dir, dir+".elsewhere"))
	l.expectEnded(true)
	if err := l.Open(part, 1); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("the restart without a directory returned %v", err)
	}
	must.OK(t, os.Rename(dir+".elsewhere", dir))
	must.OK(t, l.Open(part, 1))
	l.expectEnded(false)
}

// The restart delay grows up to pauseMax.
func TestRestartDelayGrows(t *testing.T) {
	last := time.Duration(-1)
	for n := 1; n < 100; n++ {
		p := restartDelay(n)
		if p < last || p > pauseMax || n == 1 && p > 0 || last > 0 && last < pauseMax && p == last {
			t.Fatalf("pause %d is %s after %s", n, p, last)
		}
		last = p
	}
	if last != pauseMax {
		t.Errorf("the longest is %s", last)
	}
}

// Monitoring never restarts the service of a frozen, closed or released partition.
func TestI6MonitoringNeverStartsAFrozenService(t *testing.T) {
	for what, lead := range map[string]func(l *watched){
		"frozen": func(l *watched) { must.OK(t, l.Freeze(context.Background(), part, token(1))) },
		"frozen after it had ended": func(l *watched) {
			l.kill()
			l.expectEnded(true)
			must.OK(t, l.Freeze(context.Background(), part, token(1)))
		},
		"half frozen after it had ended": func(l *watched) {
			l.kill()
			l.expectEnded(true)
			l.replaceDriver(stuck{l.opts.Driver})
			if l.Freeze(context.Background(), part, token(1)) == nil {
				t.Fatal("it was frozen")
			}
		},
		"closed":     func(l *watched) { must.OK(t, l.Close(part)) },
		"given back": func(l *watched) { _, err := l.Release(part); must.OK(t, err); l.kill() },
	} {
		l := redis(t)
		l.expectEnded(false)
		lead(l)
		l.expectEnded(false)
		if what != "closed" { // Open is meant to start a closed partition
			must.OK(t, l.Open(part, 2))
		}
		at := l.stateOf(part).files(l.stateOf(part).view.copies[activeLocation].record).current()
		if found, err := openfiles.Servers(at); len(found) > 0 || err != nil {
			t.Errorf("%s: it was started: %v, %v", what, found, err)
		}
	}
}

// replaceDriver gives the open store another driver.
func (l *watched) replaceDriver(d driver.Driver) {
	l.opts.Driver, l.opts.abilities = d, contract.Resolve(d)
}

// stuck is a driver whose Freeze fails.
type stuck struct{ driver.Driver }

func (stuck) Freeze(context.Context, driver.Partition) (uint64, error) {
	return 0, errors.New("it does not end")
}

// During maintenance the store restarts no service, but notices when an operator starts one.
func TestMaintenanceSuspendsRestarts(t *testing.T) {
	l := redis(t)
	l.maintenance = true
	l.kill()
	l.expectEnded(true)
	if err := l.Open(part, 1); !strings.Contains(fmt.Sprint(err), "maintenance") || len(l.servers()) > 0 {
		t.Errorf("it was started: %v", err)
	}
	r, _ := l.stateOf(part).active()
	must.OK(t, l.opts.Driver.Open(context.Background(), l.stateOf(part).partition(*r), false))
	must.OK(t, l.Open(part, 1))
	l.expectEnded(false)
	l.kill()
	l.expectEnded(true)
	l.maintenance, l.stateOf(part).service.due = false, time.Time{}
	must.OK(t, l.Open(part, 1))
	l.expectEnded(false)
}

// If a heartbeat omits the store, the controllers conclude that the node has lost it.
func TestStoreIsKnownBeforeTheFirstHeartbeat(t *testing.T) {
	d, err := execdriver.New(execdriver.Commands{Version: "echo 7", Start: "true", Stop: "true"})
	must.OK(t, err)
	s, err := Open(Options{Dir: t.TempDir(), Driver: d})
	must.OK(t, err)
	defer s.Shutdown()
	if fits, ok := s.Fits(); fits != "7" || !ok {
		t.Errorf("got %q, %v", fits, ok)
	}
}

// If a driver serves its partitions in its own process, they count as not served once it stops answering.
func TestADriverThatIsGoneServesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNotes()
		var told []bool
		s, err := Open(Options{
			Dir: t.TempDir(), Driver: n, Unwatched: true, Ended: func(_ cluster.PartitionID, known bool) {
				told = append(told, known)
			}, Name: func(cluster.PartitionID) (string, bool) { return "tenants/0", true },
		})
		must.OK(t, err)
		must.OK(t, s.Create(part, topicID))
		must.OK(t, s.Open(part, 1))
		ended := func() bool {
			s.Look()
			c, err := s.Copies()
			must.OK(t, err)
			return c[0].Ended
		}
		if ended() {
			t.Fatal("it is served")
		}
		n.err = errors.New("nobody answers")
		if ended() {
			t.Error("a brief silence counts as an exit")
		}
		s.supervisor.answers.heard = time.Now().Add(-driverSilenceLimit)
		if !ended() {
			t.Error("a lasting silence is not noticed")
		}
		if err := s.Open(part, 1); !strings.Contains(fmt.Sprint(err), "nobody answers") || !ended() {
			t.Errorf("got %v", err)
		}
		n.err = nil
		n.started++
		if ended(); fmt.Sprint(told) != "[false true]" {
			t.Errorf("the driver is back, and the agent was told %v", told)
		}
		must.OK(t, s.Open(part, 1))
		if ended() {
			t.Error("it is served again")
		}
	})
}

// Redis keeps answering after its files were deleted, and then has the only copy of its data in memory.
func TestI9DeletedFilesAreReportedAndNotStartedOn(t *testing.T) {
	for want, remove := range map[string]func(dir string) error{
		"is missing":   os.RemoveAll,
		"were deleted": func(dir string) error { return errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)) },
	} {
		t.Run(want, func(t *testing.T) {
			l := redis(t)
			replaceable := func(refusal string) {
				t.Helper()
				_, _, err := l.PreviewRestored(t.Context(), "redis/0", "")
				if (err == nil) != (refusal == "") || !strings.Contains(fmt.Sprint(err), refusal) {
					t.Fatalf("a replacement gets %v, want %q", err, refusal)
				}
			}
			l.expectEnded(false)
			replaceable("needs no replacement")
			server := l.servers()[0]
			must.OK(t, remove(filepath.Join(l.root.activeDir(part), dataName)))
			l.expectEnded(false)
			if got := l.Problems(); len(got) != 1 || got[0].Cause != health.Damaged ||
				!strings.Contains(got[0].Detail, want) {
				t.Fatalf("the problems are %v", got)
			}
			replaceable("still runs")

			must.OK(t, syscall.Kill(server.PID, syscall.SIGKILL))
			eventually.Holds(t, "its process has ended", func() bool { return !server.Runs() })
			l.expectEnded(true)
			if err := l.Open(part, 1); err == nil {
				t.Fatal("the service was started without its files")
			}
			replaceable("")
			if want == "is missing" {
				return
			}

			// A service may write its log while it stops, and the agent may restart.
			must.OK(t, os.WriteFile(filepath.Join(l.root.activeDir(part), dataName, "log"), []byte("bye"), 0o600))
			l.Look()
			must.OK(t, l.Shutdown())
			restarted, err := Open(l.opts)
			must.OK(t, err)
			defer restarted.Shutdown()
			if err := restarted.Open(part, 1); !strings.Contains(fmt.Sprint(err), "were deleted") {
				t.Fatalf("after a restart, starting the service returns %v", err)
			}
		})
	}
}

// A manifest of the emptied directory would make the destination delete the last copy on disk, and the freeze would end
// the one in memory.
func TestI9AFileMoveDoesNotSpreadTheLossOfFiles(t *testing.T) {
	for name, moving := range map[string]bool{"the service has deleted files open": false, "a move saw files": true} {
		t.Run(name, func(t *testing.T) {
			l := redis(t)
			dir := filepath.Join(l.root.activeDir(part), dataName)
			if moving { // without a Look, the service's processes are unknown
				_, err := l.IncrementalManifest(part, nil)
				must.OK(t, err)
			} else {
				l.expectEnded(false)
			}
			must.OK(t, errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)))
			_, listed := l.IncrementalManifest(part, nil)
			frozen := l.Freeze(t.Context(), part, store.FreezeToken{MoveID: 9, Handoff: 1})
			for _, err := range []error{listed, frozen} {
				if cluster.ReasonOf(err) != cluster.ReasonBlocked || !strings.Contains(err.Error(), "were deleted") {
					t.Errorf("the move is not blocked: %v", err)
				}
			}
			if l.stateOf(part).serving() == nil {
				t.Error("the service was stopped")
			}
		})
	}
}

func TestI9AFileMoveDoesNotSpreadALossDuringItsFreeze(t *testing.T) {
	l := redis(t)
	_, err := l.IncrementalManifest(part, nil)
	must.OK(t, err)
	must.OK(t, l.Freeze(t.Context(), part, store.FreezeToken{MoveID: 9, Handoff: 1}))
	dir := filepath.Join(l.root.activeDir(part), awayName)
	must.OK(t, errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o700)))
	_, err = l.Manifest(part, nil)
	if cluster.ReasonOf(err) != cluster.ReasonBlocked || !strings.Contains(err.Error(), "were deleted") {
		t.Errorf("the move is not blocked: %v", err)
	}
}

func TestACopyThatClosesBeforeItsFirstMeasurementGetsASize(t *testing.T) {
	for _, quarantined := range []bool{false, true} {
		shard := t.TempDir()
		must.OK(t, os.WriteFile(filepath.Join(shard, "table"), []byte("rows"), 0o600))
		s := must.Get(Open(Options{
			Dir: t.TempDir(), Driver: &restoreDriver{close: context.Context.Err}, Unwatched: true,
			Name: func(cluster.PartitionID) (string, bool) { return "kv/0", true },
		}))
		must.OK(t, errors.Join(s.CreateAt(part, 1, shard), s.Open(part, 1), s.Close(part)))
		if quarantined {
			must.OK(t, s.Quarantine(part, 1))
		} else {
			s.measure(func(int) bool { return true })
		}
		if c := must.Get(s.Copies())[0]; c.Bytes == 0 {
			t.Errorf("the copy looks empty: %+v", c)
		}
		must.OK(t, s.Shutdown())
	}
}

func TestTheSizeOfAQuarantinedCopyFollowsItsFiles(t *testing.T) {
	for name, lose := range map[string]func(dir string) error{
		"removed": os.RemoveAll,
		"emptied": func(dir string) error { return os.RemoveAll(filepath.Join(dir, "sub")) },
	} {
		t.Run(name, func(t *testing.T) {
			s, _, dir := adopt(t)
			expect := func(hasData bool, when string) {
				t.Helper()
				if c := must.Get(s.Copies())[0]; (c.Bytes > 0) != hasData {
					t.Fatalf("%s, the copy has %d bytes", when, c.Bytes)
				}
			}
			s.measure(func(int) bool { return true })
			expect(true, "at first")
			must.OK(t, errors.Join(lose(dir), s.Quarantine(part, topicID)))
			expect(false, "after the loss")

			away := adoptedFiles(dir, "").away
			must.OK(t, os.MkdirAll(filepath.Join(away, "sub"), 0o755))
			must.OK(t, os.WriteFile(filepath.Join(away, "sub", "notes"), []byte("back\n"), 0o600))
			s.measureQuarantined()
			expect(true, "after the files have returned")
			must.OK(t, lose(away))
			s.measureQuarantined()
			expect(false, "after the second loss")
		})
	}
}

func TestAMovesSourceKeepsItsSizeWithoutItsFiles(t *testing.T) {
	s, _, dir := adopt(t)
	s.measure(func(int) bool { return true })
	must.OK(t, errors.Join(s.Freeze(t.Context(), part, token(1)), s.Close(part)))
	must.OK(t, errors.Join(os.RemoveAll(adoptedFiles(dir, "").away), s.Quarantine(part, topicID)))
	if c := must.Get(s.Copies())[0]; c.Bytes == 0 {
		t.Errorf("the copy looks empty: %+v", c)
	}
}

func TestAMovesSourceIsNotDeletedAsEmptyAfterItsDiskHasReturned(t *testing.T) {
	for name, place := range map[string]store.Place{
		"active": store.Active, "quarantined": store.Quarantined, "measured meanwhile": store.Quarantined,
	} {
		t.Run(name, func(t *testing.T) {
			s, n, dir := adopt(t)
			must.OK(t, errors.Join(s.Freeze(t.Context(), part, token(1)), s.Close(part)))
			if place == store.Quarantined {
				must.OK(t, s.Quarantine(part, topicID))
			}
			disk := filepath.Dir(dir)
			must.OK(t, errors.Join(s.Shutdown(), os.Rename(disk, disk+".unmounted")))
			s = adopting(t, s.opts.Dir, dir, n)
			must.OK(t, os.Rename(disk+".unmounted", disk))
			if c := must.Get(s.Copies())[0]; c.Bytes != 0 {
				t.Fatalf("without its disk, the copy has %d bytes", c.Bytes)
			}
			if name == "measured meanwhile" { // while the owner is being asked
				s.measureQuarantined()
			}

			if err := s.Delete(part, place, topicID); cluster.ReasonOf(err) != cluster.ReasonBlocked {
				t.Fatalf("the deletion is not blocked: %v", err)
			}
			has(t, filepath.Join(adoptedFiles(dir, "").away, "sub", "notes"), "before")
			if c := must.Get(s.Copies())[0]; c.Bytes == 0 {
				t.Errorf("the copy still looks empty: %+v", c)
			}
			must.OK(t, s.Delete(part, place, topicID))
			if left := must.Get(s.Copies()); len(left) != 0 {
				t.Errorf("the second deletion has left %+v", left)
			}
		})
	}
}
