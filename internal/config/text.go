package config

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/agnivade/levenshtein"
)

// trim removes what nobody sees around a value: spaces of every width, line ends, and marks without a width.
func trim(s string) string {
	return strings.TrimFunc(s, func(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) })
}

// quotes are what programs and people put around a value, typographic ones included.
const quotes = "\"'`“”„‟‘’‚«»"

// checkPlain refuses a value with the quotes that were meant to be around it, such as those of an environment file
// whose reader keeps them. No value of a key has any.
func checkPlain(s string) error {
	if bare := strings.Trim(s, quotes); bare != s {
		return fmt.Errorf("%s includes literal quotes: write %s", s, bare)
	}
	return nil
}

// CheckPath refuses what only a shell would replace: taken as it is, it would be a directory of that name in the
// working directory.
func CheckPath(path string) error {
	if strings.HasPrefix(path, "~") || strings.HasPrefix(path, "$") {
		return fmt.Errorf("%q is not expanded here: write the whole path, or ./%s for a file of that name", path, path)
	}
	return nil
}

// nearest returns those of names that typed was meant to be: they differ by a letter or some, or have it as a part. It
// returns nothing when none is near, or so many are that it would be a guess, or typed is one of them.
func nearest(typed string, names []string) []string {
	if typed == "" || slices.Contains(names, typed) {
		return nil
	}
	var near, longer []string
	lower := strings.ToLower(typed)
	allowed := 1 + min(2, len(typed)/4) // two letters that changed places are two
	for _, name := range names {
		switch d := levenshtein.ComputeDistance(lower, strings.ToLower(name)); {
		case d < allowed:
			near, allowed = []string{name}, d
		case d == allowed:
			near = append(near, name)
		case len(typed) > 3 && strings.Contains(strings.ToLower(name), lower):
			longer = append(longer, name)
		}
	}
	if len(near) == 0 {
		near = longer
	}
	if len(near) > maxMeant {
		return nil
	}
	return near
}

// maxMeant bounds how many names are proposed.
const maxMeant = 3

// DidYouMean proposes what typed was meant to be, as a part of a sentence; it is empty when nothing is near.
func DidYouMean(typed string, names []string) string {
	if near := nearest(typed, names); len(near) > 0 {
		return "; did you mean " + strings.Join(near, " or ") + "?"
	}
	return ""
}
