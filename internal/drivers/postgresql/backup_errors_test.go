package postgresql

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

func TestAFailedBackupNamesTheFileThatTheServerCannotRead(t *testing.T) {
	encode := func(m pgproto3.BackendMessage) []byte {
		b, err := m.Encode(nil)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	unreadable := encode(&pgproto3.ErrorResponse{Code: codeIOError, Message: "base/5/16384"})
	// A table may contain bytes that look like an error.
	harmless := slices.Concat(encode(&pgproto3.CopyData{Data: bytes.Repeat(unreadable, 9)}),
		encode(&pgproto3.CopyDone{}), encode(&pgproto3.ErrorResponse{Code: "57014", Message: "cancelled"}))
	failed := errors.New("the stream has ended")
	for _, size := range []int{1, 3, 7, 1 << 20} {
		var reads readErrors
		w := reads.observe()
		write := func(stream []byte) {
			for piece := range slices.Chunk(stream, size) {
				_, _ = w.Write(piece) // never fails
			}
		}
		if write(harmless); reads.explain(failed) != failed {
			t.Errorf("pieces of %d bytes: %v", size, reads.explain(failed))
		}
		write(unreadable)
		err := cluster.AsError(reads.explain(failed))
		if err == nil || err.Remedy.Action != cluster.CheckSourceDisk ||
			!strings.Contains(err.Message, "base/5/16384") {
			t.Errorf("pieces of %d bytes: %v", size, err)
		}
	}
}
