package postgresql

import (
	"maps"
	"testing"
)

func FuzzInventory(f *testing.F) {
	f.Add(inventory{8192, 1 << 24, map[string]int64{"base/1/1259": 8192, "global/pg_filenode.map": 512}}.encode())
	f.Fuzz(func(t *testing.T, text []byte) {
		inv, err := decodeInventory(text)
		if err != nil {
			return
		}
		again, err := decodeInventory(inv.encode())
		if err != nil || again.blockSize != inv.blockSize || again.replayed != inv.replayed ||
			!maps.Equal(again.sizes, inv.sizes) {
			t.Errorf("%v became %v: %v", inv, again, err)
		}
	})
}
