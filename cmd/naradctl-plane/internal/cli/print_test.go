package cli

import "testing"

// The longest cells are truncated first, and then the last columns are dropped. Text outside tables is unchanged.
func TestTablesFitTheTerminal(t *testing.T) {
	const table = "NODE\tSTATUS\tWHY\tZONE\nnode-1\talive\tsomebody wrote a long sentence about it\track-1\n" +
		"a sentence below that is longer than the terminal\n"
	for width, want := range map[int]string{
		0:  table,
		80: table,
		50: "NODE\tSTATUS\tWHY\tZONE\nnode-1\talive\tsomebody wrote a long sen…\track-1\n" +
			"a sentence below that is longer than the terminal\n",
		40: "NODE\tSTATUS\tWHY\nnode-1\talive\tsomebody wrote a long s…\n" +
			"a sentence below that is longer than the terminal\n",
		20: "NODE\tSTATUS\nnode-1\talive\na sentence below that is longer than the terminal\n",
	} {
		if got := fit(table, width); got != want {
			t.Errorf("%d columns:\n%q\nwant\n%q", width, got, want)
		}
	}
}
