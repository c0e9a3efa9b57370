package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"
)

// ReadYAML returns the root of a file's only document, or nil if the file is empty.
func ReadYAML(path string) (*yaml.Node, error) {
	root, _, err := readYAML(path)
	return root, err
}

func readYAML(path string) (root *yaml.Node, text []byte, err error) {
	if text, err = ReadUTF8(path); err != nil {
		return nil, nil, err
	}
	for d := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var doc yaml.Node
		switch err := d.Decode(&doc); {
		case errors.Is(err, io.EOF):
			return root, text, nil
		case root == nil && err != nil:
			return nil, nil, explainYAML(path, text, err)
		case root == nil:
			root = doc.Content[0]
		case err != nil || doc.Content[0].ShortTag() != "!!null":
			return nil, nil, fmt.Errorf(
				"%s has a second document after a line of ---, which would be ignored: merge the two", path)
		}
	}
}

// DecodeYAML reads a file's only document into a struct whose keys are all in lower case. The file's keys may be in any
// case. Unknown and repeated keys are errors.
func DecodeYAML(path string, into any) error {
	root, text, err := readYAML(path)
	if err != nil || root == nil {
		return err
	}
	// Only a Decoder can refuse unknown keys. It reads the original text if possible, to report true line numbers.
	if lowerKeys(root) {
		if text, err = yaml.Marshal(root); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	d := yaml.NewDecoder(bytes.NewReader(text))
	d.KnownFields(true)
	if err := d.Decode(into); err != nil {
		if several, ok := errors.AsType[*yaml.TypeError](err); ok { // its text has line breaks, which would be escaped
			err = errors.New(strings.Join(several.Errors, "; "))
		}
		return fmt.Errorf("%s: %w", path, err)
	}
	return nil
}

// lowerKeys converts all keys below n to lower case, and reports whether any changed.
func lowerKeys(n *yaml.Node) (changed bool) {
	for i, child := range n.Content {
		if n.Kind == yaml.MappingNode && i%2 == 0 && child.Kind == yaml.ScalarNode {
			lower := strings.ToLower(child.Value)
			changed = changed || lower != child.Value
			child.Value = lower
		}
		changed = lowerKeys(child) || changed
	}
	return changed
}

// explainYAML extends a syntax error with a likely cause that is hard to see in an editor.
func explainYAML(path string, text []byte, err error) error {
	err = fmt.Errorf("%s: %w", path, err)
	invisible := func(r rune) bool {
		return r > unicode.MaxASCII && (unicode.IsSpace(r) || unicode.Is(unicode.Cf, r))
	}
	n := 0
	for line := range strings.Lines(string(text)) {
		n++
		before, _, _ := strings.Cut(line, "#")
		indent := line[:len(line)-len(strings.TrimLeft(line, " \t"))]
		switch {
		case strings.HasPrefix(line, "```"):
			return fmt.Errorf("%w; line %d is a Markdown code fence: delete it", err, n)
		case strings.Contains(indent, "\t"):
			return fmt.Errorf("%w; line %d is indented with a tab, and YAML takes spaces only", err, n)
		case strings.ContainsFunc(before, invisible):
			return fmt.Errorf("%w; line %d has a non-ASCII space, as copied from web pages: retype it", err, n)
		}
	}
	return err
}
