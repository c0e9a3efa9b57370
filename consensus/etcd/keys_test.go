package etcd

import (
	"bytes"
	"encoding/hex"
	"errors"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/google/go-cmp/cmp"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// stored holds golden records of format 1, which later versions must be able to read.
var stored = map[string]record{
	"01e8070a0000":                {term: 1000, first: 10},
	"01e8070b0002026162" + "0163": {term: 1000, first: 11, commands: [][]byte{[]byte("ab"), []byte("c")}},
	"01e8070d0300":                {term: 1000, first: 13, parts: 3},
}

func TestStoredRecords(t *testing.T) {
	for text, want := range stored {
		raw, err := hex.DecodeString(text)
		must.OK(t, err)
		got, err := decodeRecord(raw)
		if diff := cmp.Diff(want, got, cmp.AllowUnexported(record{})); err != nil || diff != "" {
			t.Errorf("%s: error %v (-want +got):\n%s", text, err, diff)
		}
		if !bytes.Equal(want.encode(), raw) {
			t.Errorf("%+v is written as %x, was %s", want, want.encode(), text)
		}
	}
}

func FuzzRecord(f *testing.F) {
	for text := range stored {
		raw, _ := hex.DecodeString(text)
		f.Add(raw)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := decodeRecord(b)
		if err != nil {
			return
		}
		again, err := decodeRecord(r.encode())
		if diff := cmp.Diff(r, again, cmp.AllowUnexported(record{})); err != nil || diff != "" {
			t.Errorf("error %v:\n%s", err, diff)
		}
	})
}

// The oldest key leads, whatever the order of keys is.
func TestOldestCandidateLeads(t *testing.T) {
	v := view{candidates: map[string]candidate{"a": {"a", 1, 30}, "b": {"b", 2, 10}, "c": {"c", 3, 20}}}
	if first, ok := v.first(); !ok || first.id != 2 {
		t.Errorf("first is %+v", first)
	}
	if _, ok := (view{}).first(); ok {
		t.Error("somebody leads nobody")
	}
}

// diagnose turns the members' responses into actionable messages.
func TestDiagnose(t *testing.T) {
	type status = clientv3.StatusResponse
	well := &status{Leader: 1, DbSize: 10, DbSizeQuota: 100}
	full := &status{Leader: 1, Errors: []string{
		(&etcdserverpb.AlarmMember{MemberID: 1, Alarm: etcdserverpb.AlarmType_NOSPACE}).String(),
	}}
	down := errors.New("rpc error: code = Unavailable desc = connection refused")
	for name, tc := range map[string]struct {
		answers []*status
		errs    []error
		want    []string
	}{
		"well": {[]*status{well, well, well}, make([]error, 3), nil},
		"one is away": {[]*status{well, nil, well}, []error{nil, down, nil},
			[]string{"does not answer at b (connection refused); other members do"}},
		"no quorum": {[]*status{{}, nil, nil}, []error{nil, down, down},
			[]string{"does not answer at b (connection refused), c", "no quorum: no leader is known to a"}},
		"no space": {[]*status{full, full, full}, make([]error, 3), []string{"alarm NOSPACE"}},
		"nearly full": {[]*status{well, {Leader: 1, DbSize: 95, DbSizeQuota: 100}, well}, make([]error, 3),
			[]string{"nearly used up"}},
	} {
		got := diagnose([]string{"a", "b", "c"}, tc.answers, tc.errs)
		if !slices.EqualFunc(got, tc.want, strings.Contains) {
			t.Errorf("%s: %q, want %q", name, got, tc.want)
		}
	}
}
