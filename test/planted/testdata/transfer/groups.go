package transfer

import (
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Out-of-order acknowledgements are not decoded, so their records are delivered again. Clients consume at the new
// owner.
//
//planted:bug wire-drops-acknowledgements busy-log blind
//planted:wrap manifestFromProto
func dropAcknowledgements(m *nodev1.PartitionManifest) (store.Manifest, error) {
	out, err := realManifestFromProto(m)
	if len(out.Progress) > 0 {
		out.Progress = nil
		trigger.Fire()
	}
	return out, err
}
