package transfer

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A group without idle time is sent as idle since 1970, so it expires at the next pass of retention.
//
//planted:bug wire-ages-groups swept-log blind
//planted:wrap manifestToProto
func ageGroups(m store.Manifest) *nodev1.PartitionManifest {
	out := realManifestToProto(m)
	for _, g := range out.Groups {
		if g.Idle == nil {
			g.Idle = durationpb.New(time.Since(time.Unix(0, 0)).Truncate(24 * time.Hour))
			trigger.Fire()
		}
	}
	return out
}
