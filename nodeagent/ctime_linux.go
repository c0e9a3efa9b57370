package nodeagent

import (
	"os"
	"syscall"
	"time"
)

// renamedAt returns a directory's ctime, which a rename updates, or the zero time if it is unknown.
func renamedAt(dir string) time.Time {
	info, err := os.Stat(dir)
	if err != nil {
		return time.Time{}
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return time.Time{}
	}
	return time.Unix(int64(st.Ctim.Sec), int64(st.Ctim.Nsec)) // the field types depend on the architecture
}
