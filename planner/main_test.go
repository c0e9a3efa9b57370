package planner

import (
	"flag"
	"os"
	"testing"
)

// TestMain makes the property tests repeatable. Use -rapid.seed=0 for random cases and -rapid.checks for more.
func TestMain(m *testing.M) {
	if err := flag.Set("rapid.seed", "1"); err != nil {
		panic(err)
	}
	os.Exit(m.Run())
}
