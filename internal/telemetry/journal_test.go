package telemetry

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

// Log lines have a priority prefix only if standard error is connected to the journal.
func TestJournalGetsPriorities(t *testing.T) {
	stderr := os.Stderr
	defer func() { os.Stderr = stderr }()
	for _, journal := range []bool{true, false} {
		f, err := os.Create(filepath.Join(t.TempDir(), "stderr"))
		if err != nil {
			t.Fatal(err)
		}
		info, err := f.Stat()
		if err != nil {
			t.Fatal(err)
		}
		stream := "1:1"
		if st := info.Sys().(*syscall.Stat_t); journal {
			stream = fmt.Sprintf("%d:%d", st.Dev, st.Ino)
		}
		t.Setenv("JOURNAL_STREAM", stream)
		os.Stderr = f
		log, err := NewLogger("info", "json")
		if err != nil {
			t.Fatal(err)
		}
		log.Info("fine")
		log.Warn("not so fine")
		b, err := os.ReadFile(f.Name())
		if err != nil {
			t.Fatal(err)
		}
		got := strings.Split(strings.TrimSpace(string(b)), "\n")
		if len(got) != 2 || strings.HasPrefix(got[0], "<6>{") != journal ||
			strings.HasPrefix(got[1], "<4>{") != journal {
			t.Errorf("journal %t: %q", journal, got)
		}
	}
}
