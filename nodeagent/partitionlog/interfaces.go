package partitionlog

import (
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// The agent finds these optional interfaces by type assertion.
var (
	_ store.Located        = (*Store)(nil)
	_ health.Reporter      = (*Store)(nil)
	_ extension.CopyFinder = (*Store)(nil)
	_ extension.Pruner     = (*Store)(nil)
	_ extension.TrashMeter = (*Store)(nil)
)
