package main

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"

	"github.com/naradctl/naradctl-plane/internal/host/fstree"
)

// rebindInodes replaces the inodes that agents have recorded with those of the unpacked files. An upgrade keeps a
// service's inodes, but an archive cannot, and the agents would take the files for a restored backup.
func (o *opened) rebindInodes() {
	o.Helper()
	records, err := filepath.Glob(filepath.Join(o.dir, "agent-*", "stores", "*", "active", "*", "copy.json"))
	o.must(err)
	for _, path := range records {
		text, err := os.ReadFile(path)
		o.must(err)
		var record struct {
			Frozen bool
			Files  *struct {
				Directory json.RawMessage
				Anchors   []struct {
					Path string
					ID   json.RawMessage
				}
			}
		}
		o.must(json.Unmarshal(text, &record))
		if record.Files == nil {
			continue
		}
		dir := filepath.Join(filepath.Dir(path), "data")
		if record.Frozen {
			dir = filepath.Join(filepath.Dir(path), "away")
		}
		rebind := func(recorded json.RawMessage, name string) {
			id, err := fstree.IDOf(filepath.Join(dir, name))
			o.must(err)
			current, err := json.Marshal(id)
			o.must(err)
			text = bytes.Replace(text, recorded, current, 1)
		}
		rebind(record.Files.Directory, ".")
		for _, anchor := range record.Files.Anchors {
			rebind(anchor.ID, anchor.Path)
		}
		o.must(os.WriteFile(path, text, 0o600))
	}
}
