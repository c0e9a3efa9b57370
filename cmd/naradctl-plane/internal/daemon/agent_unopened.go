package daemon

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/nodeagent/directory"
)

// A store's data stays on the disk when an operator removes the store from the configuration, renames it or changes
// stores_dir. The agent cannot judge the copies of an unopened store, so such copies block a decommission.

// storeListName is the file in data_dir that lists the directory of every store that the agent has ever opened.
const storeListName = "store-directories.json"

func (n *agentNode) readStoreList() (listed []string, _ error) {
	path := filepath.Join(n.cfg.DataDir, storeListName)
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &listed)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the list of stores in %s (delete it if it is damaged): %w", path, err)
	}
	return listed, nil
}

// rememberStores adds the directories of the configured stores to the list, and sets knownStoreDirs.
func (n *agentNode) rememberStores() error {
	listed, err := n.readStoreList()
	if err != nil {
		return err
	}
	n.knownStoreDirs = slices.Compact(slices.Sorted(slices.Values(slices.Concat(listed, n.openStoreDirs))))
	if slices.Equal(listed, n.knownStoreDirs) {
		return nil
	}
	path := filepath.Join(n.cfg.DataDir, storeListName)
	text, _ := json.Marshal(n.knownStoreDirs)                   // strings always encode
	if err := atomicfile.ReplaceState(path, text); err != nil { // the agent must start on a full disk too
		n.log.Warn("cannot record the directories of the stores", zap.Error(err))
	}
	return nil
}

// formerStores implements storedirs.Ledger.Former.
func (n *agentNode) formerStores() ([]string, error) {
	listed, err := n.readStoreList()
	return n.searchStores(listed), err
}

// searchStores adds the directories in the default locations to a list, because releases before 0.8 wrote none.
func (n *agentNode) searchStores(listed []string) []string {
	dirs := slices.Clone(listed)
	dataDir, _ := filepath.Abs(n.cfg.DataDir) // without a working directory, the stores would not have opened
	for _, root := range []string{filepath.Join(dataDir, "stores"), defaultStoresParent(dataDir), n.cfg.StoresDir} {
		entries, _ := os.ReadDir(root) // most of these do not exist
		for _, e := range entries {
			dirs = append(dirs, filepath.Join(root, e.Name()))
		}
	}
	slices.Sort(dirs)
	return slices.Compact(dirs)
}

// unopenedStores implements nodeagent.Deps.UnopenedStores.
func (n *agentNode) unopenedStores() []string {
	return slices.DeleteFunc(n.searchStores(n.knownStoreDirs), func(dir string) bool {
		isOpen := slices.ContainsFunc(n.openStoreDirs, func(open string) bool { return sameDirectory(dir, open) })
		return isOpen || !directory.HoldsData(dir)
	})
}

func sameDirectory(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}
