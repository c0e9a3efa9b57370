package directory

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A manifest lists up to two files that describe the tree itself. All other names start with filePrefix.
const (
	// treeName holds every entry.
	treeName = "tree"
	// changesName holds what has changed since treeName was written. Only incremental manifests have it.
	changesName = "tree-changes"
	// maxTree bounds the size of treeName.
	maxTree = 256 << 20
)

// tree is the content of treeName and changesName, in JSON.
type tree struct {
	Name     string `json:"name"`
	Position uint64 `json:"position,omitempty"`
	// Opening is how long the source took to open the partition.
	Opening time.Duration `json:"opening,omitempty"`
	// Replaced is record.Replaced of the source's copy.
	Replaced cluster.MoveID `json:"replaced,omitempty"`
	// StopWarning is record.StopWarning of a frozen source.
	StopWarning string `json:"stop_warning,omitempty"`
	// Scope is nil if the source's release has no audits.
	Scope *treeScope `json:"scope,omitempty"`
	// Sockets are listed separately, so that older agents ignore them.
	Sockets []fstree.Entry `json:"sockets,omitempty"`
	Removed []fstree.Name  `json:"removed,omitempty"`
	Entries []fstree.Entry `json:"entries,omitempty"`
}

// treeScope says what a tree leaves out.
type treeScope struct {
	Omitted []string `json:"omitted,omitempty"`
	// Unsent names a few of the omitted files that have contents, and is empty if there are none. It is nil unless a
	// freeze has reported a position, and from older sources.
	Unsent []string `json:"unsent,omitzero"`
	// Allocations means that the entries with a modification time have their Allocation.
	Allocations bool `json:"allocations,omitempty"`
	// Changed and Report are set only in an arrival. See changedName and reportName.
	Changed []fstree.Name `json:"changed,omitempty"`
	Report  string        `json:"report,omitempty"`
}

// treeChunk is the number of entries that are encoded at a time. The text of a large tree takes twice the
// memory of its entries, so neither agent holds all of it.
const treeChunk = 256

// treeFile is a store.ReadFile that encodes a tree as it is read.
type treeFile struct {
	file    store.File
	head    []byte
	entries []fstree.Entry
	// ends holds the offset at which the text of each chunk ends.
	ends []int64
}

func (t tree) encode(name string) (treeFile, error) {
	entries := t.Entries
	t.Entries = nil
	isSocket := func(e fstree.Entry) bool { return e.Mode&fs.ModeSocket != 0 }
	for _, e := range entries {
		if isSocket(e) {
			t.Sockets = append(t.Sockets, e)
		}
	}
	if t.Sockets != nil {
		entries = slices.DeleteFunc(slices.Clone(entries), isSocket)
	}
	head, err := json.Marshal(t)
	if err != nil {
		return treeFile{}, err
	}
	f := treeFile{head: append(bytes.TrimSuffix(head, []byte("}")), `,"entries":[`...), entries: entries}
	var d store.Digests
	var size int64
	for i := 0; i == 0 || i*treeChunk < len(entries); i++ {
		text, err := f.chunk(i)
		if err != nil {
			return f, err
		}
		d.Add(text)
		size += int64(len(text))
		f.ends = append(f.ends, size)
	}
	f.file = store.File{
		Name: name, Identity: fmt.Sprintf("%x", d.Blocks()), Size: cluster.Bytes(size), Blocks: d.Blocks(),
	}
	return f, nil
}

func (f treeFile) chunk(i int) ([]byte, error) {
	end := min((i+1)*treeChunk, len(f.entries))
	array, err := json.Marshal(append([]fstree.Entry{}, f.entries[i*treeChunk:end]...)) // never "null"
	if err != nil {
		return nil, err
	}
	before, after := []byte(","), []byte(nil)
	if i == 0 {
		before = f.head
	}
	if end == len(f.entries) {
		after = []byte("]}")
	}
	return slices.Concat(before, array[1:len(array)-1], after), nil
}

func (f treeFile) ReadAt(p []byte, off int64) (n int, err error) {
	for i, _ := slices.BinarySearch(f.ends, off+1); n < len(p); i++ {
		if i == len(f.ends) {
			return n, io.EOF
		}
		text, err := f.chunk(i)
		if err != nil {
			return n, err
		}
		start := f.ends[i] - int64(len(text))
		n += copy(p[n:], text[max(0, off-start):])
	}
	return n, nil
}

func (f treeFile) Size() int64 { return int64(f.file.Size) }

func (treeFile) Close() error { return nil }

// decodeTree returns a tree with its sockets among its entries.
func decodeTree(r io.Reader) (t tree, err error) {
	dec := json.NewDecoder(r)
	if err := expect(dec, '{'); err != nil {
		return t, err
	}
	fields := map[json.Token]any{
		"name": &t.Name, "position": &t.Position, "opening": &t.Opening, "scope": &t.Scope, "removed": &t.Removed,
		"replaced": &t.Replaced, "stop_warning": &t.StopWarning,
	}
	var sockets []fstree.Entry
	for dec.More() {
		key, err := dec.Token()
		switch {
		case err != nil:
		case key == "entries":
			t.Entries, err = decodeEntries(dec)
		case key == "sockets":
			sockets, err = decodeEntries(dec)
		default:
			err = dec.Decode(cmp.Or[any](fields[key], new(json.RawMessage)))
		}
		if err != nil {
			return t, err
		}
	}
	t.Entries = fstree.Order.Apply(t.Entries, sockets, nil)
	return t, expect(dec, '}')
}

func decodeEntries(dec *json.Decoder) (entries []fstree.Entry, err error) {
	if err := expect(dec, '['); err != nil {
		return nil, err
	}
	shared := fstree.Interner{}
	for dec.More() {
		e := fstree.Entry{Attrs: new(fstree.Attrs)}
		if err := dec.Decode(&e); err != nil {
			return nil, err
		}
		e.Attrs = shared.Intern(*e.Attrs)
		entries = append(entries, e)
	}
	return entries, expect(dec, ']')
}

func expect(dec *json.Decoder, want json.Delim) error {
	token, err := dec.Token()
	if err == nil && token != want {
		err = fmt.Errorf("found %v instead of %v", token, want)
	}
	return err
}

// treeFiles holds the source's treeName and changesName.
type treeFiles struct {
	base           []fstree.Entry
	whole, changes treeFile
}

// next returns the files for the tree t. An incremental manifest keeps treeName unless much of it has changed.
func (f treeFiles) next(t tree, incremental, frozen bool) (_ treeFiles, err error) {
	changes := t
	if incremental && f.base != nil {
		changes.Entries, changes.Removed = fstree.Order.Diff(f.base, t.Entries, (*fstree.Entry).Equal)
		if frozen || len(changes.Entries)+len(changes.Removed) <= max(256, len(f.base)/8) {
			f.changes, err = changes.encode(changesName)
			return f, err
		}
	}
	f = treeFiles{base: t.Entries}
	if f.whole, err = t.encode(treeName); err != nil {
		return f, err
	}
	if f.whole.Size() > maxTree && !frozen {
		return f, blocked("the names and attributes of the partition's files exceed %d MiB", maxTree>>20)
	}
	if incremental {
		changes.Entries, changes.Removed = nil, nil
		f.changes, err = changes.encode(changesName)
	}
	return f, err
}
