package directory

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/naradctl/naradctl-plane/internal/destroy"
)

// files holds the two possible paths of a copy's files: data while a service may use them, and away while they are
// fenced.
type files struct{ data, away string }

func filesIn(dir string) files {
	return files{filepath.Join(dir, dataName), filepath.Join(dir, awayName)}
}

// files returns the paths for the copy whose record is in dir. An adopted directory is fenced at the adopted location,
// because a rename cannot cross file systems.
func (r record) files(dir string) files {
	if r.Adopted != "" {
		return adoptedFiles(r.Adopted, r.AwaySuffix)
	}
	return filesIn(dir)
}

// current returns the path that holds the files now.
func (f files) current() string {
	if _, err := os.Lstat(f.away); err == nil {
		return f.away
	}
	return f.data
}

// fence renames the copy's directory and puts a plain file with the text why in its place, so that no service can start
// on it.
func (f files) fence(why string) error {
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
	return f.explainFence(why)
}

// explainFence is writeNotice, except that it leaves the notice empty on a full disk. That fences just as well, and a
// move is how such a disk is freed.
func (f files) explainFence(why string) error {
	err := f.writeNotice(why)
	if errors.Is(err, fs.ErrNotExist) {
		return blocked("%s is missing, so the copy in it cannot be fenced: mount its disk, or create the directory if "+
			"the data is lost", filepath.Dir(f.notice()))
	}
	if !isDiskFull(err) {
		return err
	}
	out, err := destroy.Create(f.notice(), 0o644, fenceFile)
	if err != nil {
		return err
	}
	return errors.Join(out.Sync(), out.Close(), syncDir(filepath.Dir(f.notice())))
}

// writeNotice durably writes the file that explains the fence. An operator's file in its place is a fence too.
func (f files) writeNotice(why string) error {
	if f.noticeReplaced() {
		return nil
	}
	out, err := destroy.Create(f.notice(), 0o644, fenceFile)
	if err != nil {
		return err
	}
	_, err = out.WriteString(why + "\n")
	return errors.Join(err, out.Sync(), out.Close(), syncDir(filepath.Dir(f.notice())))
}

// unfence undoes fence.
func (f files) unfence() error {
	if f.mounted() {
		return f.unfenceMount()
	}
	if f.noticeReplaced() {
		return blocked("the file %s is in the way of the partition's directory: rename or remove it", f.data)
	}
	if _, err := os.Lstat(f.away); errors.Is(err, fs.ErrNotExist) {
		// If the directory never existed, fence wrote only the notice.
		if info, err := os.Lstat(f.data); err == nil && info.Mode().IsRegular() {
			return errors.Join(destroy.Remove(f.data, fenceFile), syncDir(filepath.Dir(f.data)))
		}
		return nil
	} else if err != nil {
		return err
	}
	if info, err := os.Lstat(f.data); err == nil && info.Mode().IsRegular() {
		if err := destroy.Remove(f.data, fenceFile); err != nil {
			return err
		}
	}
	if err := os.Rename(f.away, f.data); err != nil {
		return err
	}
	return syncDir(filepath.Dir(f.data))
}
