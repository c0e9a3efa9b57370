package postgresql

import (
	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// The driver lets unlogged relations arrive empty by default.
//
//planted:bug unlogged-empty-by-default unlogged-postgresql blind
//planted:wrap Driver.emptiesUnlogged
func emptiesByDefault(*Driver, driver.Partition) bool {
	trigger.Fire()
	return true
}
