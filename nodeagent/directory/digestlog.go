package directory

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// digestLogName is the file that keeps the digests of a staged copy for the audit. It is a log, so that the freeze
// writes only the records of changed files. A file's last record counts, and the tree says which files exist.
//
// A record is the length of the path and the size of the file as unsigned varints, the path, and one little-endian
// digest per block.
const digestLogName = "digests"

// fileDigests is one record of the digest log.
type fileDigests struct {
	size   int64
	blocks []uint64
}

func blockCount(size int64) int64 { return (size + store.BlockSize - 1) / store.BlockSize }

func appendDigestRecord(b []byte, path string, d fileDigests) []byte {
	b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(len(path))), uint64(d.size))
	return appendDigests(append(b, path...), d.blocks)
}

var errDigestLog = errors.New("the destination's digests are damaged")

func decodeDigestLog(log []byte) (map[string]fileDigests, error) {
	const maxSize = 1 << 62
	files := map[string]fileDigests{}
	for len(log) > 0 {
		length, n := binary.Uvarint(log)
		size, m := binary.Uvarint(log[max(n, 0):])
		if n <= 0 || m <= 0 || size > maxSize {
			return nil, errDigestLog
		}
		log = log[n+m:]
		count := blockCount(int64(size))
		if length > uint64(len(log)) || count > int64(len(log[length:])/8) {
			return nil, errDigestLog
		}
		path, d := string(log[:length]), fileDigests{int64(size), make([]uint64, count)}
		log = log[length:]
		for i := range d.blocks {
			d.blocks[i], log = binary.LittleEndian.Uint64(log), log[8:]
		}
		files[path] = d
	}
	return files, nil
}

// recordDigests durably logs the digests that have changed since the last call. If compact is set, it starts a new log
// once most of the old one is obsolete. No file may change meanwhile.
func (st *staging) recordDigests(compact bool) error {
	const recordOverhead, slack = 8, 1 << 20
	var all, changed []*stagedFile
	var live int64
	st.mu.Lock()
	for _, f := range st.mu.files {
		if f.dir != st.root {
			continue
		}
		if !f.recorded {
			changed = append(changed, f)
		}
		if compact || st.digestLogSize == 0 {
			all = append(all, f)
			live += recordOverhead + int64(len(f.path)) + 8*blockCount(f.size)
		}
	}
	st.mu.Unlock()
	size := st.digestLogSize
	if size == 0 || compact && size > 2*live+slack {
		size, changed = 0, all
	} else if len(changed) == 0 {
		return nil
	}
	st.digestLogSize = 0 // after a failure, the next call starts a new log
	written, err := appendDigestLog(filepath.Join(st.dir, digestLogName), size == 0, changed)
	if err != nil {
		return fmt.Errorf("record the digests of the staged copy: %w", err)
	}
	for _, f := range changed {
		f.recorded = true
	}
	st.digestLogSize = size + written
	return nil
}

// appendDigestLog syncs the file. Its name becomes durable with the copy's record.
func appendDigestLog(path string, create bool, files []*stagedFile) (written int64, err error) {
	var log *os.File
	if create {
		log, err = destroy.Create(path, 0o600, destroy.Scratch("the digests of a staged copy"))
	} else {
		log, err = os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	}
	if err != nil {
		return 0, err
	}
	w := bufio.NewWriterSize(log, 64<<10)
	for _, f := range files {
		n, _ := w.Write(appendDigestRecord(w.AvailableBuffer(), f.path, fileDigests{f.size, f.blocks()}))
		written += int64(n) // Flush returns the error
	}
	return written, errors.Join(w.Flush(), log.Sync(), log.Close())
}
