package planted

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/faults"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// logScenario is a log of several segments with three consumer groups. It gets more records and acknowledgements
// after the bulk copy.
type logScenario struct {
	*run
	// busy makes clients produce and consume at the new owner before the audit starts.
	busy bool
	// swept makes the new owner enforce retention before its copy is checked.
	swept bool
	// The ledger: each record by its offset, and the offsets that each group has acknowledged.
	records []record
	acked   map[string]map[uint64]bool
	// segments holds the source's files before the freeze.
	segments map[string]string
}

type record struct {
	key, value string
	time       time.Time
}

func (*logScenario) agentArgs(string) []string { return []string{"--segment-bytes", "16384"} }

func (s *logScenario) create() {
	s.cli("topic", "create", topic, "--partitions", "1", "--retention", "1h")
}

func (s *logScenario) fill() {
	for range 12 {
		s.produce(s.from, 50)
	}
	s.acked = map[string]map[uint64]bool{}
	s.consume(s.from, "behind", 10, func(uint64) bool { return true })
	s.consume(s.from, "halfway", 300, func(uint64) bool { return true })
	s.consume(s.from, "unordered", 200, func(offset uint64) bool { return offset < 100 || offset >= 150 })
}

func (s *logScenario) move() {
	s.cli("cluster", "move", "start", partition, "--to", s.to.Name, "--cutover", "manual", "--wait", "--timeout", "2m")
	s.produce(s.from, 20)
	s.consume(s.from, "halfway", 20, func(uint64) bool { return true })
	var err error
	s.segments, err = readSegments(s.oldCopy())
	must(s.T, err)
	if !s.busy {
		s.cli("cluster", "move", "cutover", partition)
		return
	}
	must(s.T, harness.ArmFault(s.ctx, s.from, harness.Arm{Point: faults.AuditStarting, Action: "block"}))
	s.cli("cluster", "move", "cutover", partition)
	s.until("the destination serves the log", func() error {
		a := s.assignment()
		return harness.Check(a.GetOwner() == s.to.Name && a.GetOpened(), "it is %v", a)
	})
	s.produce(s.to, 50)
	for group := range s.acked {
		s.consume(s.to, group, 30, func(uint64) bool { return true })
	}
	must(s.T, harness.DisarmFaults(s.ctx, s.from))
}

// produce appends n records and adds them to the ledger, with the times that the owner gave them.
func (s *logScenario) produce(owner *harness.Process, n int) {
	var before *nodev1.PeekResponse
	s.until("the log is readable", func() (err error) { before, err = s.peek(owner, 0); return err })
	first := len(s.records)
	req := &nodev1.ProduceRequest{Topic: topic}
	for i := first; i < first+n; i++ {
		r := record{key: fmt.Sprintf("key-%d", i%7), value: fmt.Sprintf("value-%04d-%s", i, strings.Repeat("x", 60))}
		s.records = append(s.records, r)
		req.Records = append(req.Records, &nodev1.ProduceRecord{Key: []byte(r.key), Value: []byte(r.value)})
	}
	_, err := s.cluster.Data(owner.Address).Produce(s.ctx, req)
	must(s.T, err)
	s.until("the records are appended", func() error {
		page, err := s.peek(owner, before.GetEndOffset())
		for i, r := range page.GetRecords()[:min(n, len(page.GetRecords()))] {
			s.records[first+i].time = r.GetTime().AsTime()
		}
		return cmp.Or(err, harness.Check(len(page.GetRecords()) >= n, "%d of %d are", len(page.GetRecords()), n))
	})
}

func (s *logScenario) peek(owner *harness.Process, from uint64) (*nodev1.PeekResponse, error) {
	return s.cluster.Log(owner.Address).Peek(s.ctx, &nodev1.PeekRequest{
		Topic: topic, Offset: int64(from), MaxRecords: 1000,
	})
}

func (s *logScenario) fetch(owner *harness.Process, group string, n int) ([]*nodev1.ConsumedRecord, error) {
	resp, err := s.cluster.Data(owner.Address).Consume(s.ctx, &nodev1.ConsumeRequest{
		Topic: topic, Group: group, MaxRecords: uint32(n), VisibilityTimeout: durationpb.New(5 * time.Minute),
	})
	return resp.GetRecords(), errors.Join(err, harness.Check(resp.GetUnavailable() == nil, "%v", resp.GetUnavailable()))
}

// consume fetches n records for a group and acknowledges those that ack selects.
func (s *logScenario) consume(owner *harness.Process, group string, n int, ack func(offset uint64) bool) {
	if s.acked[group] == nil {
		s.acked[group] = map[uint64]bool{}
	}
	req := &nodev1.AckRequest{Topic: topic}
	s.until(group+" gets its records", func() error {
		records, err := s.fetch(owner, group, n)
		for _, r := range records {
			if ack(r.GetOffset()) {
				s.acked[group][r.GetOffset()], req.Receipts = true, append(req.Receipts, r.GetReceipt())
			}
		}
		n -= len(records)
		return cmp.Or(err, harness.Check(n == 0, "%d are missing", n))
	})
	resp, err := s.cluster.Data(owner.Address).Ack(s.ctx, req)
	must(s.T, cmp.Or(err, harness.Check(resp.GetErrors() == nil, "%v", resp.GetErrors())))
}

func (s *logScenario) oldCopy() string {
	// In the order of the rename, so that the copy cannot be missed in between.
	return s.onlyMatch(s.from.Partition(s.topicID, 0),
		filepath.Join(s.from.DataDir, "store/quarantine", fmt.Sprint(s.topicID), "0/*"))
}

func readSegments(dir string) (map[string]string, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "0*"))
	segments := map[string]string{}
	for _, path := range paths {
		data, readErr := os.ReadFile(path)
		segments[filepath.Base(path)], err = digest(data), cmp.Or(err, readErr)
	}
	return segments, cmp.Or(err, harness.Check(len(paths) > 2, "%q has %d segments", dir, len(paths)))
}

func (s *logScenario) checkOldCopy(dir string) error {
	got, err := readSegments(dir)
	return cmp.Or(err, differences(got, s.segments))
}

// checkArrived reads as a client, before and after a restart, because memory and disk can each be wrong.
func (s *logScenario) checkArrived() error {
	if s.swept {
		// A change of the retention starts a pass one second later. A correct pass has no effect to wait for.
		s.cli("topic", "update", topic, "--retention", "2h")
		changed := time.Now()
		s.until("retention has run", func() error {
			return harness.Check(time.Since(changed) > 3*time.Second, "its pass may not have ended")
		})
	}
	if err := s.checkRecords(); err != nil {
		return err
	}
	s.restartOwner()
	if err := s.checkRecords(); err != nil {
		return fmt.Errorf("after a restart, %w", err)
	}
	for group := range s.acked {
		if err := s.checkGroup(group); err != nil {
			return fmt.Errorf("of the deliveries to group %s, %w", group, err)
		}
	}
	return nil
}

// restartOwner kills the new owner and starts it again. That also ends the reservations that the source handed over.
func (s *logScenario) restartOwner() {
	must(s.T, s.to.Kill())
	must(s.T, s.cluster.StartAgain(s.ctx, s.to))
	s.until("the log is open again", func() error { _, err := s.peek(s.to, 0); return err })
}

func (r record) String() string {
	return fmt.Sprintf("%s %.10s %s %d", r.key, r.value, digest([]byte(r.value)), r.time.UnixMilli())
}

func (s *logScenario) checkRecords() error {
	got, want := map[string]string{}, map[string]string{}
	for offset, r := range s.records {
		want[fmt.Sprint(offset)] = r.String()
	}
	for from := uint64(0); ; {
		page, err := s.peek(s.to, from)
		if err != nil {
			return err
		}
		for _, r := range page.GetRecords() {
			read := record{string(r.GetKey()), string(r.GetValue()), r.GetTime().AsTime()}
			got[fmt.Sprint(r.GetOffset())] = read.String()
		}
		if page.GetNextOffset() <= from {
			break
		}
		from = page.GetNextOffset()
	}
	if err := differences(got, want); err != nil {
		return fmt.Errorf("of the records, %w", err)
	}
	return nil
}

// checkGroup checks that a group gets exactly the records that it has not acknowledged.
func (s *logScenario) checkGroup(group string) error {
	got, want := map[string]string{}, map[string]string{}
	for offset := range uint64(len(s.records)) {
		if !s.acked[group][offset] {
			want[fmt.Sprint(offset)] = "delivered"
		}
	}
	for {
		var records []*nodev1.ConsumedRecord
		s.until(group+" can consume", func() (err error) { records, err = s.fetch(s.to, group, 1000); return err })
		if len(records) == 0 {
			return differences(got, want)
		}
		for _, r := range records {
			got[fmt.Sprint(r.GetOffset())] = "delivered"
		}
	}
}
