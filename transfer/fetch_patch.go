package transfer

import (
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// span is the byte range [from, to) of a file.
type span struct{ from, to int64 }

// differing returns the ranges of a staged file whose block digests differ from the source's. have must not be longer
// than want.
func differing(want, have store.File) []span {
	var out []span
	for i, digest := range have.Blocks {
		s := span{int64(i) * store.BlockSize, min(int64(i+1)*store.BlockSize, int64(have.Size))}
		whole := s.to-s.from == store.BlockSize || have.Size == want.Size
		switch last := len(out) - 1; {
		case whole && digest == want.Blocks[i]:
		case last >= 0 && out[last].to == s.from:
			out[last].to = s.to
		default:
			out = append(out, s)
		}
	}
	return out
}

// patches reports whether f can be patched in place, rather than truncated at its first difference.
func (c *fileCopy) patches(f store.File) bool {
	return c.optional.Patching != nil && !f.Sealed
}

// reuseChanged compares a staged file with a source file that may have changed anywhere. It records the ranges to fetch
// again, and returns how many staged bytes can be kept.
func (c *fileCopy) reuseChanged(want, have store.File) (cluster.Bytes, error) {
	if have.Size > want.Size {
		if err := c.staging.Truncate(want.Name, int64(want.Size)); err != nil {
			return 0, fmt.Errorf("truncate staged %s: %w", want.Name, err)
		}
		delete(c.confirmed, want.Name)
		have, _ = c.staging.File(want.Name)
	}
	delete(c.identities, want.Name) // a patched file is not a prefix of any version of the source's file
	size := have.Size
	if want.Blocks == nil {
		delete(c.confirmed, want.Name)
		return size, nil // clients are writing to the file; it is compared once they stop
	}
	if spans := differing(want, have); spans != nil {
		c.differing[want.Name] = spans
		delete(c.confirmed, want.Name)
		size -= cluster.Bytes(lengthOf(spans))
	}
	return size, nil
}

func lengthOf(spans []span) (n int64) {
	for _, s := range spans {
		n += s.to - s.from
	}
	return n
}
