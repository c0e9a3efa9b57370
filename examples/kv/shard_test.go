package main

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"
)

// FuzzRecovery appends arbitrary bytes to a journal, as a crash or a faulty disk may. A torn line must not keep the
// shard from opening, and a shard that opens must keep later writes.
func FuzzRecovery(f *testing.F) {
	f.Add([]byte(`{"Key":"a2`), "key", []byte("value"))
	f.Add([]byte("damage\n"), "", []byte{})
	f.Add([]byte("{}\n\x00"), "\xff\n", []byte("\x00\n"))
	f.Fuzz(func(t *testing.T, tail []byte, key string, value []byte) {
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		dir := t.TempDir()
		check(os.WriteFile(filepath.Join(dir, journalName), tail, 0o600))
		var s shard
		err := s.open(dir, false)
		if err != nil && bytes.Contains(tail, []byte("\n")) {
			return // a damaged line was reported
		}
		check(err)
		check(s.put(key, value))
		written, err := s.freeze()
		check(err)
		values, size, err := replay(dir)
		check(err)
		if got, ok := values[key]; !ok || !bytes.Equal(got, value) || size != written {
			t.Errorf("recovered %q and %d bytes, want %q and %d", got, size, value, written)
		}
	})
}
