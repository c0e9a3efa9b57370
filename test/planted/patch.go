package planted

import (
	"errors"
	"fmt"
	"go/ast"
	"maps"
	"path/filepath"
	"slices"
	"strings"
)

// LoadPatches plants bugs that are given as unified diffs, by name, in the module at root. Each function that a diff
// changes becomes a variant, which is called instead of the original while the bug is on. So a diff may change only the
// bodies of functions.
func LoadPatches(root string, diffs map[string]string) (*Set, error) {
	s, err := newSet(root)
	if err != nil {
		return nil, err
	}
	variants := map[string]string{}
	for _, bug := range slices.Sorted(maps.Keys(diffs)) {
		s.Bugs = append(s.Bugs, Bug{Name: bug})
		for _, part := range strings.Split("\n"+diffs[bug], "\n--- a/")[1:] {
			path, hunks, _ := strings.Cut(part, "\n")
			hunks, _, _ = strings.Cut(hunks, "\ndiff --git ") // the next file's header
			text, patchErr := s.addVariants(bug, path, hunks)
			if patchErr != nil {
				err = errors.Join(err, fmt.Errorf("bug %s: %s: %w", bug, path, patchErr))
			}
			variants[filepath.Join(s.root, path)] += text
		}
	}
	err = errors.Join(err, s.wrapPackages())
	for path, text := range variants {
		s.overlay[path] += text // in the original's file, which has the imports that they need
	}
	return s, err
}

// addVariants registers the functions that hunks change in the file at path, and returns their renamed source.
func (s *Set) addVariants(bug, path, hunks string) (variants string, err error) {
	original, err := parse(filepath.Join(s.root, path))
	if err != nil {
		return "", err
	}
	text, err := apply(original.text, hunks)
	if err != nil {
		return "", err
	}
	patched, err := parseText(path, text)
	if err != nil {
		return "", err
	}
	if patched.withoutBodies() != original.withoutBodies() {
		return "", errors.New("the patch changes more than the bodies of functions")
	}
	for i, fn := range patched.functions {
		if patched.source(fn) == original.source(original.functions[i]) {
			continue
		}
		name := fmt.Sprintf("planted%d_%s", len(s.Bugs), fn.Name.Name)
		variants += "\n" + patched.text[patched.offset(fn.Pos()):patched.offset(fn.Name.Pos())] + name +
			patched.text[patched.offset(fn.Name.End()):patched.offset(fn.End())] + "\n"
		s.addWrapper(filepath.Dir(path), qualifiedName(fn), wrapper{bug, asFunction(fn, name), signatureOf(fn)})
	}
	if variants == "" {
		return "", errors.New("the patch changes no function")
	}
	return variants, nil
}

func (f file) source(n ast.Node) string { return f.text[f.offset(n.Pos()):f.offset(n.End())] }

// withoutBodies returns the file's text without the bodies of its functions.
func (f file) withoutBodies() string {
	text := f.text
	for _, fn := range slices.Backward(f.functions) {
		if fn.Body != nil {
			text = text[:f.offset(fn.Body.Pos())] + text[f.offset(fn.Body.End()):]
		}
	}
	return text
}

// apply replaces each hunk's old lines with its new ones. The old lines must occur exactly once.
func apply(text, hunks string) (string, error) {
	for _, h := range strings.Split("\n"+hunks, "\n@@ ")[1:] {
		_, body, _ := strings.Cut(h, "\n")
		var before, after []string
		for _, l := range strings.Split(strings.TrimSuffix(body, "\n"), "\n") {
			kind, line := byte(' '), ""
			if l != "" {
				kind, line = l[0], l[1:]
			}
			if kind != '+' {
				before = append(before, line)
			}
			if kind != '-' {
				after = append(after, line)
			}
		}
		was := strings.Join(before, "\n")
		if n := strings.Count(text, was); n != 1 {
			return "", fmt.Errorf("the patch does not apply: its old lines occur %d times", n)
		}
		text = strings.Replace(text, was, strings.Join(after, "\n"), 1)
	}
	return text, nil
}
