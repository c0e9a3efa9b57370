package console

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"testing"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestAssetsAreUnder300KBGzipped(t *testing.T) {
	var out bytes.Buffer
	zip := gzip.NewWriter(&out)
	names, err := fs.Glob(dist, "dist/*")
	for _, name := range names {
		content, readErr := dist.ReadFile(name)
		_, writeErr := zip.Write(content)
		err = errors.Join(err, readErr, writeErr)
	}
	if err := errors.Join(err, zip.Close()); err != nil || len(names) == 0 || out.Len() > 300_000 {
		t.Errorf("%d assets take %d bytes: %v", len(names), out.Len(), err)
	}
}

func TestOnlyLoopbackIsServed(t *testing.T) {
	for address, want := range map[string]bool{
		"127.0.0.1:1": true, "[::1]:1": true, "localhost:1": true,
		":1": false, "0.0.0.0:1": false, "localhost.example:1": false, "127.0.0.1.example": false,
	} {
		if isLoopback(address) != want {
			t.Errorf("isLoopback(%q) is %t", address, !want)
		}
	}
}

func FuzzPaginate(f *testing.F) {
	for _, offset := range []uint16{0, 100, 500} {
		f.Add(offset, "bytes=1&moves=-1&nothing=%zz")
	}
	f.Fuzz(func(t *testing.T, offset uint16, junk string) {
		var all []string
		for i := range 120 {
			all = append(all, strconv.Itoa(i))
		}
		paginate(&planev1.PlanMovesResponse{Notes: slices.Clone(all)}, junk)
		res := &planev1.PlanMovesResponse{Notes: slices.Clone(all)}
		totals := paginate(res, fmt.Sprint("notes=", offset))
		want := all[min(int(offset), len(all)):min(int(offset)+pageSize, len(all))]
		if totals != "notes=120" || !slices.Equal(res.GetNotes(), want) {
			t.Errorf("offset %d: got %v and %q", offset, res.GetNotes(), totals)
		}
	})
}
