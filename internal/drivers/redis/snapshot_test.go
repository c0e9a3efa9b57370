package redis

import "testing"

func TestDatasetBytesIgnoresAWrappedFigure(t *testing.T) {
	for reported, want := range map[string]uint64{"4096": 4096, "18446744073709551000": 900000} {
		if got := datasetBytes(settings{"used_memory": "900000", "used_memory_dataset": reported}); got != want {
			t.Errorf("with a dataset of %s bytes: got %d, want %d", reported, got, want)
		}
	}
}
