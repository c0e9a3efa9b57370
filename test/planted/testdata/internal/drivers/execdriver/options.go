package execdriver

import (
	"path"

	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// The driver does not pass numeric_owners on.
//
//planted:bug numeric-owners-ignored numeric-tree blind
//planted:wrap Driver.NumericOwners
func ownersByName(*Driver) bool {
	trigger.Fire()
	return false
}

// numeric_owners is lost when the store's file is loaded.
//
//planted:bug numeric-owners-not-loaded numeric-tree aimed
//planted:wrap New
func newWithoutNumericOwners(c Commands) (*Driver, error) {
	trigger.Fire()
	c.NumericOwners = false
	return realNew(c)
}

// An omitted pattern loses its directory when the store's file is loaded, and so matches everywhere.
//
//planted:bug omitted-pattern-loses-directory tree aimed
//planted:wrap New
func newWithWiderPatterns(c Commands) (*Driver, error) {
	trigger.Fire()
	for i, pattern := range c.Files.Omitted {
		c.Files.Omitted[i] = path.Base(pattern)
	}
	return realNew(c)
}
