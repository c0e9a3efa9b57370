package harness

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// Struck may read the file while the process is still writing the event.
func TestStruckReadsWholeEvents(t *testing.T) {
	record := filepath.Join(t.TempDir(), "kill.json")
	line := `{"point":"move.file_staged","index":3}` + "\n"
	look := func(text string) error {
		t.Helper()
		if err := os.WriteFile(record, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := Struck(record)
		return err
	}
	if _, err := Struck(record); !errors.Is(err, os.ErrNotExist) {
		t.Fatalf("no record: %v", err)
	}
	for n := range len(line) {
		if err := look(line[:n]); !errors.Is(err, os.ErrNotExist) {
			t.Fatalf("%d of %d bytes: %v, want os.ErrNotExist", n, len(line), err)
		}
	}
	if err := look(line + line[:5]); err != nil {
		t.Fatalf("a whole event and part of the next: %v", err)
	}
	if err := look("{\n"); err == nil || errors.Is(err, os.ErrNotExist) {
		t.Fatalf("a whole line that is no event: %v", err)
	}
}
