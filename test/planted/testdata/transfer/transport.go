package transfer

import (
	"context"
	"io"
	"slices"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Two groups exchange their offsets on the wire, so the sum of the lags stays the same.
//
//planted:bug wire-swaps-groups log blind
//planted:wrap manifestToProto
func swapGroups(m store.Manifest) *nodev1.PartitionManifest {
	out := realManifestToProto(m)
	if i := slices.IndexFunc(out.Groups, func(g *nodev1.GroupOffset) bool { return g.Group == "behind" }); i >= 0 {
		a, b := out.Groups[i], out.Groups[i+1]
		a.Offset, b.Offset = b.Offset, a.Offset
		trigger.Fire()
	}
	return out
}

// The end of an acknowledged range is decoded as inclusive, so the group skips one record.
//
//planted:bug wire-widens-acknowledgements log blind
//planted:wrap manifestFromProto
func widenAcknowledgements(m *nodev1.PartitionManifest) (store.Manifest, error) {
	out, err := realManifestFromProto(m)
	for _, g := range out.Progress {
		for i := range g.Acked {
			g.Acked[i].To++
			trigger.Fire()
		}
	}
	return out, err
}

// A group is lost on the wire, so it starts again at the oldest record.
//
//planted:bug wire-loses-group log blind
//planted:wrap manifestFromProto
func loseGroup(m *nodev1.PartitionManifest) (store.Manifest, error) {
	out, err := realManifestFromProto(m)
	out.Groups = slices.DeleteFunc(out.Groups, func(g store.GroupOffset) bool {
		if g.Group == "halfway" {
			trigger.Fire()
		}
		return g.Group == "halfway"
	})
	return out, err
}

type flippingReader struct{ io.ReaderAt }

func (r flippingReader) ReadAt(b []byte, off int64) (int, error) {
	n, err := r.ReaderAt.ReadAt(b, off)
	if n > 0 && trigger.Fire() {
		b[n/2] ^= 1
	}
	return n, err
}

// One bit of a segment flips on the wire, once.
//
//planted:bug wire-flips-bit log blind
//planted:wrap bulkRequest.send
func flipBit(b bulkRequest, ctx context.Context, w io.Writer, f io.ReaderAt) error {
	return b.realSend(ctx, w, flippingReader{f})
}

// A batch carries the contents of another file of the same size, once.
//
//planted:bug batch-confuses-files tree blind
//planted:wrap outbound.readWhole
func confuseFiles(o *outbound, want *nodev1.ManifestFile) ([]byte, error) {
	content, err := o.realReadWhole(want)
	if string(content) == "contents of a\n" && trigger.Fire() {
		content = []byte("contents of b\n")
	}
	return content, err
}
