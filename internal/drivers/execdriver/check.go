package execdriver

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/naradctl/naradctl-plane/driver"
)

// Check implements driver.Driver. It also fails if the command truncates an append-only file, as repair tools do.
func (d *Driver) Check(ctx context.Context, p driver.Partition) (uint64, error) {
	if d.commands.Check == "" {
		return 0, nil
	}
	sizes, err := appendedSizes(p.Directory, d.files())
	if err != nil {
		return 0, fmt.Errorf("check: %w", err)
	}
	if _, err := run(ctx, "check", d.commands.Check, p); err != nil {
		return 0, err
	}
	for path, before := range sizes {
		if info, err := os.Lstat(filepath.Join(p.Directory, path)); err == nil && info.Size() < before {
			return 0, fmt.Errorf("check truncated %s from %d to %d bytes: it must not repair the copy",
				path, before, info.Size())
		}
	}
	return 0, nil
}

// appendedSizes returns the sizes of the append-only files in dir, by relative path.
func appendedSizes(dir string, files driver.Files) (map[string]int64, error) {
	if len(files.Appended) == 0 {
		return nil, nil
	}
	sizes := map[string]int64{}
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		if path, err = filepath.Rel(dir, path); err != nil || !files.IsAppended(path) {
			return err
		}
		info, err := entry.Info()
		if err == nil {
			sizes[path] = info.Size()
		}
		return err
	})
	return sizes, err
}
