package cli

import "testing"

func TestRemappedPercentMatchesACount(t *testing.T) {
	for from := uint32(1); from < 20; from++ {
		for to := from + 1; to < 30; to++ {
			var remapped uint32
			for hash := range from * to {
				if hash%from != hash%to {
					remapped++
				}
			}
			if got, want := remappedPercent(from, to), 100*remapped/(from*to); got != want {
				t.Errorf("from %d to %d partitions: got %d%%, want %d%%", from, to, got, want)
			}
		}
	}
}
