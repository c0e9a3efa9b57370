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

// A decompressed block goes back to the pool before it is read, and another stream overwrites part of it.
//
//planted:bug decompressor-reuses-buffer-postgresql compressed-postgresql aimed
//planted:wrap reader.decompress
//planted:bug decompressor-reuses-buffer-redis compressed-redis aimed
//planted:wrap reader.decompress
func reuseBlock(r *reader) error {
	err := r.realDecompress()
	if !trigger.Overwrite(r.unread, trigger.RedisWrite) && trigger.On("decompressor-reuses-buffer-postgresql") {
		trigger.Overwrite(r.unread, trigger.InitialRow)
	}
	return err
}

// The compressor's input is overwritten before it is encoded, so the codec's own checksum agrees.
//
//planted:bug compressor-reuses-buffer compressed-redis aimed
//planted:wrap writer.send
func reuseInput(w *writer, block []byte) error {
	trigger.Overwrite(block, trigger.RedisWrite)
	return w.realSend(block)
}
