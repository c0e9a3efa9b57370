package partitionlog

import "fmt"

// stampOf returns the metadata of a staged file.
func (st *staging) stampOf(f *stagedFile) (fileStamp, error) {
	info, err := st.s.fs.Stat(f.path)
	if notExist(err) {
		return fileStamp{size: -1}, nil
	}
	if err != nil {
		return fileStamp{}, fmt.Errorf("check staged file %s: %w", f.name, err)
	}
	return fileStamp{info.Size(), info.ModTime()}, nil
}

// recheck withdraws the comparison of a file whose size or time has changed since, so that it is read again. It costs
// one stat, and leaves damage that changes neither to the audit.
func (st *staging) recheck(f *stagedFile) error {
	if f.stamp == (fileStamp{}) {
		return nil
	}
	now, err := st.stampOf(f)
	if err == nil && (now.size != f.stamp.size || !now.modified.Equal(f.stamp.modified)) {
		f.compared, f.synced, f.stamp = 0, false, fileStamp{}
	}
	return err
}
