package plan

import "strings"

// composePaths returns the lines of the agent's drop-in that allow the usual parents of Compose projects, if one of the
// stores has that driver.
func composePaths(stores []string) string {
	for _, store := range stores {
		_, address, _ := strings.Cut(store, "=")
		if driver, _, _ := strings.Cut(address, "?"); strings.EqualFold(driver, "compose") {
			return "# The usual parents of Compose projects.\nReadWritePaths=-/srv -/opt\n"
		}
	}
	return ""
}
