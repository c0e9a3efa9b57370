package directory

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/host/fstree"
)

func FuzzTree(f *testing.F) {
	f.Add([]byte(`{"name":"t/0","entries":[{"path":".","mode":2147484141,"mtime":"1.000000002"},{"path":"a","mode":0}]}`))
	f.Add([]byte(`{"sockets":[{"path":"s","mode":16777216}],"removed":["a"]}`))
	f.Add([]byte(`{"entries":[{"path":"a"}]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		first, err := decodeTree(bytes.NewReader(text))
		if err != nil {
			return
		}
		encoded, err := first.encode(treeName)
		if err != nil {
			t.Fatal(err)
		}
		second, err := decodeTree(io.NewSectionReader(encoded, 0, encoded.Size()))
		if err != nil || second.Position != first.Position {
			t.Errorf("%s became %+v: %v", text, second, err)
		}
	})
}

func TestTreeFileEqualsTheMarshalledTree(t *testing.T) {
	for _, n := range []int{1, treeChunk, 3*treeChunk + 1} {
		want := tree{Name: "t/0", Position: 7, Opening: time.Second, Removed: []fstree.Name{"gone"}}
		for i := range n {
			want.Entries = append(want.Entries, fstree.Entry{
				Path: fstree.Name(fmt.Sprint(i)), Attrs: &fstree.Attrs{Mode: 0o600},
			})
		}
		f, encodeErr := want.encode(treeName)
		text, readErr := io.ReadAll(io.NewSectionReader(f, 0, f.Size()+1))
		marshalled, marshalErr := json.Marshal(want)
		got, err := decodeTree(bytes.NewReader(text))
		err = errors.Join(encodeErr, readErr, marshalErr, err)
		if err != nil || !bytes.Equal(text, marshalled) || !reflect.DeepEqual(got, want) {
			t.Errorf("%d entries became %.200s: %v", n, text, err)
		}
	}
}

func TestNewestSelectsTheHighestTimes(t *testing.T) {
	times := rand.New(rand.NewPCG(1, 1)).Perm(1000)
	var got []int
	for _, i := range newest(3, len(times), func(i int) int64 { return int64(times[i]) }) {
		got = append(got, times[i])
	}
	if !slices.Equal(got, []int{999, 998, 997}) {
		t.Errorf("got %v", got)
	}
}
