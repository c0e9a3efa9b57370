package leaving

import (
	"math"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// A leaving node gives up an old copy that the owner has not confirmed.
//
//planted:bug leaving-skips-confirmation departure aimed
//planted:wrap needOf
func skipConfirmation(c Copy, ownersAsked bool) Kind {
	kind := realNeedOf(c, ownersAsked)
	if kind == Confirmation {
		trigger.Fire()
		return ""
	}
	return kind
}

// A missing statement covers every copy.
//
//planted:bug leaving-needs-no-statement departure aimed
//planted:wrap Finished
func needNoStatement(inv Inventory, sent cluster.Statement) bool {
	if sent.Seen == 0 && realFinished(inv, cluster.Statement{Seen: math.MaxInt64}) {
		trigger.Fire()
		return true
	}
	return realFinished(inv, sent)
}
