package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/naradctl/naradctl-plane/test/planted"
)

// scenarios are the values of the Scenario header. Each is a flag of the simulation.
var scenarios = []string{"main", "restores", "incidents", "stalls", "lasting"}

// bug is a parsed patch.
type bug struct {
	path, name, description, scenario, diff string
	seeds                                   []int
}

// load reads the patches of the module at root, and applies them in memory.
func load(root string) ([]bug, *planted.Set, error) {
	paths, _ := filepath.Glob(filepath.Join(root, "test/sim/planted/*.patch")) // the pattern is valid
	if len(paths) == 0 {
		return nil, nil, fmt.Errorf("%s has no patches in test/sim/planted", root)
	}
	var bugs []bug
	diffs := map[string]string{}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		if err != nil {
			return nil, nil, err
		}
		b, err := parseBug(path, string(text))
		if err != nil {
			return nil, nil, fmt.Errorf("%s: %w", path, err)
		}
		bugs, diffs[b.name] = append(bugs, b), b.diff
	}
	set, err := planted.LoadPatches(root, diffs)
	return bugs, set, err
}

func parseBug(path, text string) (bug, error) {
	b := bug{path: path, name: strings.TrimSuffix(filepath.Base(path), ".patch")}
	b.description, b.diff, _ = strings.Cut(text, "\n")
	for !strings.HasPrefix(b.diff, "diff ") && !strings.HasPrefix(b.diff, "--- ") {
		var header string
		header, b.diff, _ = strings.Cut(b.diff, "\n")
		switch key, value, _ := strings.Cut(header, ": "); {
		case key == "Scenario" && slices.Contains(scenarios, value):
			b.scenario = value
		case key == "Seeds":
			for field := range strings.FieldsSeq(value) {
				seed, err := strconv.Atoi(field)
				if err != nil || seed < 1 {
					return b, fmt.Errorf("invalid seed %q", field)
				}
				b.seeds = append(b.seeds, seed)
			}
		default:
			return b, fmt.Errorf("invalid header %q", header)
		}
	}
	return b, nil
}

// text is the inverse of parseBug.
func (b bug) text() string {
	text := b.description + "\n"
	if b.scenario != "" {
		text += "Scenario: " + b.scenario + "\n"
	}
	if len(b.seeds) > 0 {
		text += "Seeds: " + strings.Trim(fmt.Sprint(b.seeds), "[]") + "\n"
	}
	return text + b.diff
}

// frequent reports whether so many seeds catch the bug that a search finds one soon, however the traces have shifted.
func (b bug) frequent() bool { return len(b.seeds) > 1 && b.seeds[1] <= frequentWithin }

// candidates returns n seeds to try: the hints, and then the others from 1.
func (b bug) candidates(n int) []int {
	others := slices.DeleteFunc(between(1, n), func(seed int) bool { return slices.Contains(b.seeds, seed) })
	return slices.Concat(b.seeds, others)[:n]
}

func between(first, last int) (seeds []int) {
	for seed := first; seed <= last; seed++ {
		seeds = append(seeds, seed)
	}
	return seeds
}
