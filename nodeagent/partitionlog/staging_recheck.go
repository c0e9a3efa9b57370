package partitionlog

import "fmt"

// stampOf returns the metadata of a staged file.
func (st *staging) stampOf(f *stagedFile) (fileStamp, error) { return st.s.stampOf(f.path) }

func (s *Store) stampOf(path string) (fileStamp, error) {
	info, err := s.fs.Stat(path)
	if notExist(err) {
		return fileStamp{size: -1}, nil
	}
	if err != nil {
		return fileStamp{}, fmt.Errorf("check segment: %w", err)
	}
	return fileStamp{info.Size(), info.ModTime()}, nil
}

// recheck marks a staged file for another verification if the size or the modification time has changed since the
// comparison. The check costs one stat. Damage that changes neither is left for the audit to find.
func (st *staging) recheck(f *stagedFile) error {
	if f.stamp == (fileStamp{}) {
		return nil
	}
	now, err := st.stampOf(f)
	if err == nil && !now.equal(f.stamp) {
		f.compared, f.synced, f.stamp = 0, false, fileStamp{}
	}
	return err
}
