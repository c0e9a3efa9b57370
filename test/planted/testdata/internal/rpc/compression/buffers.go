package compression

import (
	"slices"

	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// The frame's buffer has no room for the header, so the last bytes of every large block arrive as zeros.
//
//planted:bug frame-loses-tail tree aimed
//planted:wrap writer.send
func loseFrameTail(w *writer, block []byte) error {
	if len(block) >= minBlock {
		block = slices.Clone(block)
		clear(block[len(block)-headerSize:])
		trigger.Fire()
	}
	return w.realSend(block)
}
