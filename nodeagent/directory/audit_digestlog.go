package directory

import (
	"encoding/binary"
	"errors"

	"github.com/naradctl/naradctl-plane/transfer/store"
)

// digestLogName is the part of an arrival that holds the digests. A file's last record counts, and the tree says which
// files exist.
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
