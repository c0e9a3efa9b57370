package config

import (
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/agnivade/levenshtein"
)

// trim removes surrounding Unicode whitespace and zero-width characters.
func trim(s string) string {
	return strings.TrimFunc(s, func(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) })
}

// quotes lists ASCII and typographic quotation marks.
const quotes = "\"'`“”„‟‘’‚«»"

// checkPlain rejects a value enclosed in literal quotes, which some readers of environment files keep. No key has valid
// values with quotes.
func checkPlain(s string) error {
	if bare := strings.Trim(s, quotes); bare != s {
		return fmt.Errorf("%s includes literal quotes: write %s", s, bare)
	}
	return nil
}

// CheckPath rejects a path that starts with ~ or $. Only a shell expands those, so the path would name a literal
// directory in the working directory.
func CheckPath(path string) error {
	if strings.HasPrefix(path, "~") || strings.HasPrefix(path, "$") {
		return fmt.Errorf("%q is not expanded here: write the whole path, or ./%s for a file of that name", path, path)
	}
	return nil
}

// nearest returns the names that are within a small edit distance of typed, or contain it. It returns nil if typed is
// itself a name, or if too many names match.
func nearest(typed string, names []string) []string {
	if typed == "" || slices.Contains(names, typed) {
		return nil
	}
	var near, longer []string
	lower := strings.ToLower(typed)
	allowed := 1 + min(2, len(typed)/4) // a transposition counts as two edits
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

// maxMeant bounds the number of suggestions.
const maxMeant = 3

// DidYouMean returns a "; did you mean …?" suffix for an error message, or "" if no name is close to typed.
func DidYouMean(typed string, names []string) string {
	if near := nearest(typed, names); len(near) > 0 {
		return "; did you mean " + strings.Join(near, " or ") + "?"
	}
	return ""
}
