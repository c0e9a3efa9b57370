package destroy

import (
	"os"

	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// An allocation also zeroes its range, as fallocate does with FALLOC_FL_ZERO_RANGE.
//
//planted:bug allocation-zeroes-range large-tree aimed
//planted:wrap Allocate
func zeroRange(f *os.File, from, to int64) error {
	info, err := f.Stat()
	trigger.Must(err)
	_, err = f.WriteAt(make([]byte, max(0, min(to, info.Size())-from)), from)
	trigger.Must(err)
	trigger.Fire()
	return realAllocate(f, from, to)
}
