package storedirs

import (
	"path/filepath"
	"slices"
)

// unknownParent stands for the stores_dir of a store that is neither configured nor on record.
const unknownParent = "STORES_DIR"

// infer reconstructs the ledger of a release that wrote none.
func (l *Ledger) infer(history func() (History, error)) (records []record, _ error) {
	h, err := history()
	if err != nil {
		return nil, err
	}
	former, err := l.Former()
	if err != nil {
		return nil, err
	}
	for _, store := range slices.Compact(slices.Sorted(slices.Values(slices.Concat(h.Used, h.Moving)))) {
		dirs := slices.DeleteFunc(slices.Clone(former), func(dir string) bool { return filepath.Base(dir) != store })
		configured := l.Configured[store]
		exists := func(dir string) bool { return examine(store, dir).err == nil }
		found := slices.ContainsFunc(slices.Concat(dirs, configured), exists)
		switch {
		case len(dirs) > 0 || found:
		case len(configured) > 0:
			dirs = configured[len(configured)-1:]
		default:
			dirs = []string{filepath.Join(unknownParent, store)}
		}
		for _, dir := range dirs {
			r := record{Store: store, Dir: dir, Used: true}
			switch {
			case exists(dir):
				r.Starts, r.Parent = examine(store, dir).starts, parentInode(dir)
			case slices.Contains(configured, dir):
				r.Used = !slices.ContainsFunc(configured, exists)
			default:
				// An operator may have moved the directory, or removed it long ago.
				r.Used = !found && slices.Contains(h.Moving, store)
			}
			records = append(records, r)
		}
	}
	return records, nil
}
