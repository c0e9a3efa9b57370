package driver

import (
	"fmt"
	"path"
	"slices"
	"strings"
)

// Validate returns an error for the first malformed pattern.
func (f Files) Validate() error {
	for _, pattern := range slices.Concat(f.Sealed, f.Appended, f.Omitted) {
		if _, err := path.Match(pattern, ""); err != nil || pattern == "" {
			return fmt.Errorf("files: %q is not a valid pattern", pattern)
		}
	}
	return nil
}

// IsSealed reports whether a file never changes. The path is relative to the partition's directory.
func (f Files) IsSealed(file string) bool { return matches(f.Sealed, file) }

// IsAppended reports whether a file only grows.
func (f Files) IsAppended(file string) bool { return matches(f.Appended, file) }

// IsOmitted reports whether a path or one of its parents is excluded from copies.
func (f Files) IsOmitted(file string) bool {
	for ; file != "." && file != "/"; file = path.Dir(file) {
		if matches(f.Omitted, file) {
			return true
		}
	}
	return false
}

func matches(patterns []string, file string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		name := file
		if !strings.Contains(pattern, "/") {
			name = path.Base(file)
		}
		ok, err := path.Match(pattern, name)
		return ok && err == nil
	})
}
