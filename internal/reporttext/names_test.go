package reporttext

import (
	"cmp"
	"regexp"
	"strings"
	"testing"
)

// FuzzCompareNames compares with the byte order of names whose numbers are padded to one width.
func FuzzCompareNames(f *testing.F) {
	names := []string{"", "node", "node-2", "node-02", "node-10", "node-2a", "node-2.10", "node-2.9", "node-a", "0",
		"node-99999999999999999999998", "node-100000000000000000000000"}
	for _, a := range names {
		for _, b := range names {
			f.Add(a, b)
		}
	}
	digits := regexp.MustCompile(`[0-9]+`)
	f.Fuzz(func(t *testing.T, a, b string) {
		pad := func(number string) string { return strings.Repeat("0", len(a)+len(b)-len(number)) + number }
		x, y := digits.ReplaceAllStringFunc(a, pad), digits.ReplaceAllStringFunc(b, pad)
		if got, want := CompareNames(a, b), cmp.Or(cmp.Compare(x, y), cmp.Compare(a, b)); got != want {
			t.Errorf("CompareNames(%q, %q) = %d, want %d", a, b, got, want)
		}
	})
}
