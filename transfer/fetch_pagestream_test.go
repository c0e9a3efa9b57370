package transfer

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protodelim"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// FuzzPageStream checks that an accepted range is bounded, and that its response rebuilds the source's bytes.
func FuzzPageStream(f *testing.F) {
	var seed bytes.Buffer
	must.Get(protodelim.MarshalTo(&seed, &nodev1.ReadChangedPagesRequest{
		File: &nodev1.ManifestFile{Size: 2*pageSize + 5}, Offset: 3, PageDigests: []uint64{1},
	}))
	f.Add(seed.Bytes())
	file := bytes.Repeat([]byte("0123456"), pageSize)
	f.Fuzz(func(t *testing.T, request []byte) {
		ranges, _ := decodeRanges(bytes.NewReader(request))
		for _, req := range ranges {
			s := span{int64(req.GetOffset()), int64(req.GetFile().GetSize())}
			if s.from < 0 || s.to <= s.from || s.to-s.from > maxPageRange {
				t.Fatalf("%v was accepted", s)
			}
			reader := pageReader{o: &outbound{}, contents: true, file: memFile{bytes.NewReader(file)}}
			reader.name, req.PageDigests = req.GetFile().GetName(), nil
			res, err := reader.compare(t.Context(), req)
			if err != nil || res.GetGone() != (s.to > int64(len(file))) {
				t.Fatalf("%v: gone %t, %v", s, res.GetGone(), err)
			}
			data := make([]byte, s.to-s.from)
			if overlay(data, res); !res.GetGone() && !bytes.Equal(data, file[s.from:s.to]) {
				t.Fatalf("%v differs from the file", s)
			}
		}
	})
}

type memFile struct{ *bytes.Reader }

func (memFile) Close() error { return nil }

func TestRequestsAreBoundedAndKeepAnAppendBehindItsBlock(t *testing.T) {
	for _, c := range []struct{ files, size, want int }{
		{1, store.BlockSize, 1}, {300, store.BlockSize, 7}, {1700, store.BlockSize, 7}, {10_000, 10, 5},
	} {
		var ranges []streamRange
		for range c.files {
			f, size := &store.File{Name: "f"}, int64(c.size)
			ranges = append(ranges, streamRange{pageRange{f, span{0, size}}, false},
				streamRange{pageRange{f, span{size, size + 1}}, true})
		}
		requests := splitRanges(ranges, 7)
		invalid := func(r []streamRange) bool { return r[0].appended || len(r) > maxStreamRanges }
		if len(requests) != c.want || slices.ContainsFunc(requests, invalid) ||
			!slices.Equal(slices.Concat(requests...), ranges) {
			t.Errorf("%+v: %d requests", c, len(requests))
		}
	}
}

func TestBytesOfAnUnfinishedResponseAreProgress(t *testing.T) {
	source := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = w.Write(make([]byte, 300))
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}))
	defer source.Close()
	r := idleRun(&Mover{cfg: MoverConfig{ProgressTimeout: time.Minute, Node: Node{HTTP: source.Client()}}})
	r.snapshot.Store(&move.State{Phase: move.CopyingTail, Total: 1000, Missing: 1000})
	w := r.files.watch(t.Context())
	defer w.close()
	res := must.Get(w.Do(must.Get(http.NewRequestWithContext(w.ctx, http.MethodGet, source.URL, nil))))
	defer res.Body.Close()
	must.Get(io.ReadFull(res.Body, make([]byte, 300)))
	if p := r.progress(); p.Done != 300 || r.meter.steps.Load() == 0 {
		t.Errorf("%d bytes are done after %d steps", p.Done, r.meter.steps.Load())
	}
	w.staged(200)
	w.close()
	if p := r.progress(); p.Done != 200 {
		t.Errorf("%d bytes are done after the request has failed", p.Done)
	}
}

func TestChangesPredictTheLag(t *testing.T) {
	const mib, second = 1 << 20, time.Second
	copied := changeRates{}.measured(second, second, surveyResult{}, 100*mib).copied(100*mib, 10*second)
	if n := copied.lag(time.Hour); n != 0 {
		t.Errorf("the first copy counts as %d bytes of changes", n)
	}
	for _, c := range []struct {
		found       surveyResult
		added, want int
	}{
		{surveyResult{compared: 100 * mib}, 0, 0},
		{surveyResult{}, 10 * mib, 20 * mib},
		{surveyResult{compared: 100 * mib, changed: 50 * mib}, 0, 75 * mib},
		{surveyResult{compared: 100 * mib, changed: 100 * mib}, mib, 102 * mib},
	} {
		got := copied.measured(11*second, 12*second, c.found, store.Bytes(c.added))
		if n := got.within(20 * second); int(n) != c.want || got.nextSurvey() != 21*second {
			t.Errorf("%+v: %d bytes in twice the time, next survey at %s", c, n, got.nextSurvey())
		}
	}
	steady := changeRates{window: second, compared: 1000 * mib, sampleBytes: 10 * mib, sampleTime: second}
	for rate, atLeast := range map[store.Bytes]store.Bytes{mib: 0, 30 * mib: 900 * mib} {
		steady.rewritten = rate
		if n := steady.lastTail(1000*mib, 20); n < atLeast || n > atLeast+atLeast/9 {
			t.Errorf("at %d bytes per second, the freeze copies %d", rate, n)
		}
	}
	if d := copied.copied(100, second).copyTime(50 * mib); d != 5*second {
		t.Errorf("after a tiny pass, half of the copy takes %s", d)
	}
}
