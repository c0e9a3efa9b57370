package directory

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

const (
	recordName = "copy.json"
	dataName   = "data"
	awayName   = "away"
	dirMode    = 0o711 // a service that runs as somebody else must get through to its files
)

// record is what is kept of a copy beside its files.
type record struct {
	Identity store.Identity `json:"identity"`
	// Name is topic and number, as the driver hears it.
	Name string `json:"name,omitempty"`
	// Pending is set while the copy waits for its flip.
	Pending *store.Pending `json:"pending,omitempty"`
	// Fresh copies were never opened: their directory may be empty.
	Fresh bool `json:"fresh,omitempty"`
	// Frozen is set before the driver is asked for a freeze, and removed when the partition is served again.
	Frozen bool `json:"frozen,omitempty"`
	// Position is what the driver said of the freeze.
	Position uint64 `json:"position,omitempty"`
	// Adopted is the directory in which the files were before they were a partition's, and stay; empty when they are
	// beside the record.
	Adopted string `json:"adopted,omitempty"`
	// TopicAdopted marks a copy that descends from an adopted directory. Deleting the topic does not delete it.
	TopicAdopted bool `json:"topic_adopted,omitempty"`
	// Stranded is set while the service is kept stopped after a failed start. Such a copy is also Frozen.
	Stranded *store.Stranding `json:"stranded,omitempty"`
	// Released copies are nobody's business any more: they are forgotten when their topic is gone.
	Released bool `json:"released,omitempty"`
	// Opening is how long the driver took to open it last, roughly and in whole seconds.
	Opening time.Duration `json:"opening,omitempty"`
	// Replicating is the warm move for which the driver may have changed the source. It is zero once that is undone.
	Replicating cluster.MoveID `json:"replicating,omitempty"`
	// Fallback names a move that has to copy files although the driver offers replication.
	Fallback *fallback `json:"fallback,omitempty"`
}

// makeDir makes a directory through which services get, whatever the agent's mask is.
func makeDir(dir string) error {
	if err := os.MkdirAll(dir, dirMode); err != nil {
		return err
	}
	return os.Chmod(dir, dirMode)
}

func readRecord(dir string) (record, error) {
	var r record
	text, err := os.ReadFile(filepath.Join(dir, recordName))
	if err != nil {
		return r, err
	}
	if err := json.Unmarshal(text, &r); err != nil {
		return r, fmt.Errorf("%s: %w", filepath.Join(dir, recordName), err)
	}
	return r, nil
}

// write replaces the record of a directory, whole or not at all.
func (r record) write(dir string) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return replaceFile(filepath.Join(dir, recordName), text)
}

func replaceFile(path string, text []byte) error {
	tmp := path + ".new"
	f, err := os.OpenFile(tmp, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(tmp, path); err != nil {
		return err
	}
	return syncDir(filepath.Dir(path))
}

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// rename moves a directory and syncs both parents. It succeeds when that was done already.
func rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		if _, there := os.Lstat(to); !errors.Is(err, fs.ErrNotExist) || there != nil {
			return err
		}
	}
	return errors.Join(syncDir(filepath.Dir(from)), syncDir(filepath.Dir(to)))
}

// files says where the files of a copy are: in place, or away while nothing may start on them.
type files struct{ data, away string }

func filesIn(dir string) files {
	return files{filepath.Join(dir, dataName), filepath.Join(dir, awayName)}
}

// files returns where those of a copy are whose record is in dir. An adopted directory is renamed where it lies, on its
// own file system.
func (r record) files(dir string) files {
	if r.Adopted != "" {
		return adoptedFiles(r.Adopted)
	}
	return filesIn(dir)
}

// now returns where the files are at this moment.
func (f files) now() string {
	if _, err := os.Lstat(f.away); err == nil {
		return f.away
	}
	return f.data
}

// takeAway puts a plain file that says why in the place of a copy's files, so that nothing can start on them.
func (f files) takeAway(why string) error {
	if f.mounted() {
		return f.fenceMount(why)
	}
	info, err := os.Lstat(f.data)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err == nil && info.IsDir() {
		if err := os.Rename(f.data, f.away); err != nil {
			return err
		}
	}
	return f.explain(why)
}

// explain writes the plain file.
func (f files) explain(why string) error {
	out, err := os.OpenFile(f.notice(), os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	_, err = out.WriteString(why + "\n")
	return errors.Join(err, out.Sync(), out.Close(), syncDir(filepath.Dir(f.notice())))
}

// bringBack undoes takeAway.
func (f files) bringBack() error {
	if f.mounted() {
		return f.unfenceMount()
	}
	if _, err := os.Lstat(f.away); errors.Is(err, fs.ErrNotExist) {
		// The plain file may be there alone, when the directory never was.
		if info, err := os.Lstat(f.data); err == nil && info.Mode().IsRegular() {
			return errors.Join(os.Remove(f.data), syncDir(filepath.Dir(f.data)))
		}
		return nil
	} else if err != nil {
		return err
	}
	if info, err := os.Lstat(f.data); err == nil && info.Mode().IsRegular() {
		if err := os.Remove(f.data); err != nil {
			return err
		}
	}
	if err := os.Rename(f.away, f.data); err != nil {
		return err
	}
	return syncDir(filepath.Dir(f.data))
}

// Started counts the starts of a store, this one included.
func Started(dir string) (uint64, error) {
	if err := makeDir(dir); err != nil {
		return 0, err
	}
	path := filepath.Join(dir, "starts")
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}
	n := uint64(0)
	if err == nil {
		if n, err = strconv.ParseUint(string(text), 10, 31); err != nil {
			return 0, fmt.Errorf("%s: %w", path, err)
		}
	}
	return n + 1, replaceFile(path, []byte(strconv.FormatUint(n+1, 10)))
}
