package plan

import "strings"

// composePaths returns the lines of the agent's systemd drop-in that make /srv and /opt writable, where Compose
// projects usually are. It returns "" unless a store uses the compose driver.
func composePaths(stores []string) string {
	for _, store := range stores {
		_, address, _ := strings.Cut(store, "=")
		if driver, _, _ := strings.Cut(address, "?"); strings.EqualFold(driver, "compose") {
			return "# The usual parents of Compose projects.\nReadWritePaths=-/srv -/opt\n"
		}
	}
	return ""
}
