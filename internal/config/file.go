package config

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/viper"
	"go.yaml.in/yaml/v3"

	"github.com/naradctl/naradctl-plane/internal/host/textfile"
)

// given is a key's unparsed value from one source: one text, or one per list element.
type given struct {
	texts []string
	where string
	// unclear is set if the source's value is ambiguous and must be rejected.
	unclear error
}

// file is a parsed YAML configuration file.
type file struct {
	path   string
	keys   []key
	given  map[string]given
	line   map[string]int // line numbers by key, including keys without a value
	faults []error
	empty  []string // warnings about keys without a value
}

// readFile reads a YAML file. It returns an error only for the file as a whole; errors in single keys are in faults.
func readFile(path string) (*file, error) {
	f := &file{path: path, keys: keys(), given: map[string]given{}, line: map[string]int{}}
	root, err := textfile.ReadYAML(path)
	if err != nil {
		return nil, err
	}
	if root != nil {
		f.section(root, "", 0)
	}
	return f, nil
}

// layer returns the file's values as the lowest layer of a configuration.
func (f *file) layer() (*viper.Viper, error) {
	values := map[string]any{}
	for name, g := range f.given {
		values[name] = g
	}
	v := viper.New()
	return v, v.MergeConfigMap(values)
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

// maxMerges bounds the nesting of merged mappings, because a mapping can include itself.
const maxMerges = 8

// section reads a mapping. Names are case-insensitive and may use dots instead of nesting. A key without a value is
// treated as absent.
func (f *file) section(n *yaml.Node, prefix string, merges int) {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	switch {
	case isNull(n):
		return
	case n.Kind != yaml.MappingNode:
		f.fault(n, "%s must hold keys, such as %s: each on a line, as name: value", f.called(prefix), f.example(prefix))
		return
	}
	var merged []*yaml.Node
	for i := 0; i+1 < len(n.Content); i += 2 {
		k, v := n.Content[i], n.Content[i+1]
		if k.ShortTag() == "!!merge" {
			merged = append(merged, v)
			continue
		}
		f.entry(k, v, prefix+strings.ToLower(trim(k.Value)), merges)
	}
	for _, m := range merged {
		f.merge(m, prefix, merges+1)
	}
}

// merge reads the mappings that << refers to. The including mapping's own keys take precedence.
func (f *file) merge(n *yaml.Node, prefix string, merges int) {
	if n.Kind == yaml.AliasNode {
		n = n.Alias
	}
	switch {
	case merges > maxMerges:
		f.fault(n, "<< is nested too deeply")
	case n.Kind == yaml.SequenceNode:
		for _, m := range n.Content {
			f.merge(m, prefix, merges+1)
		}
	default:
		f.section(n, prefix, merges)
	}
}

// entry reads one key with its value, or a section.
func (f *file) entry(k, v *yaml.Node, name string, merges int) {
	i := slices.IndexFunc(f.keys, func(k key) bool { return k.name == name })
	if i < 0 && !f.hasSection(name) {
		f.fault(k, "unknown key %s%s", name, meantKey(name, f.keys))
		return
	}
	if first, ok := f.line[name]; ok {
		if merges == 0 {
			f.fault(k, "%s is already set in line %d: keep one of them", name, first)
		}
		return
	}
	f.line[name] = k.Line
	if i < 0 {
		f.section(v, name+".", merges)
		return
	}
	if v.Kind == yaml.AliasNode {
		v = v.Alias
	}
	if isNull(v) {
		f.empty = append(f.empty, fmt.Sprintf("%s has no value (%s, line %d) and keeps its default",
			name, f.path, k.Line))
		return
	}
	g := given{where: fmt.Sprintf("%s, line %d", f.path, v.Line)}
	kind := reflect.TypeFor[Config]().FieldByIndex(f.keys[i].index).Type
	switch v.Kind {
	case yaml.ScalarNode:
		g.texts, g.unclear = f.scalars(kind, v)
	case yaml.SequenceNode:
		g.texts, g.unclear = f.scalars(kind, v.Content...)
	default:
		g.unclear = errors.New("must be a value, not a mapping")
	}
	f.given[name] = g
}

// scalars returns the literal text of each node.
func (f *file) scalars(kind reflect.Type, nodes ...*yaml.Node) ([]string, error) {
	out := []string{}
	for _, n := range nodes {
		if n.Kind == yaml.AliasNode {
			n = n.Alias
		}
		if n.Kind != yaml.ScalarNode {
			return nil, errors.New("must be a list of single values; quote any element that contains a bracket, " +
				"or a colon followed by a space")
		}
		if isNull(n) {
			continue
		}
		text, err := scalar(kind, n)
		if err != nil {
			return nil, err
		}
		out = append(out, text)
	}
	return out, nil
}

// scalar returns a node's literal text. It rejects unquoted text that YAML would reinterpret, such as 012 as 10 or 1.10
// as 1.1, if both readings are plausible.
func scalar(kind reflect.Type, n *yaml.Node) (string, error) {
	const quoted = yaml.SingleQuotedStyle | yaml.DoubleQuotedStyle | yaml.LiteralStyle | yaml.FoldedStyle
	typed := n.Value
	var value any
	if n.Style&quoted != 0 || n.Decode(&value) != nil {
		return typed, nil
	}
	read, number := typed, false
	switch v := value.(type) {
	case bool:
		read = map[bool]string{true: "1", false: "0"}[v]
	case int, int64, uint64:
		read, number = fmt.Sprint(v), true
	case float64:
		read, number = strconv.FormatFloat(v, 'f', -1, 64), true
	}
	isText := kind.Kind() == reflect.String || kind.Kind() == reflect.Slice
	octal := number && len(typed) > 1 && typed[0] == '0' && strings.Trim(typed, "0123456789") == ""
	switch {
	case read != typed && (isText || octal):
		return "", fmt.Errorf("%s without quotes is %s to YAML: write %q, or %q if that is meant",
			typed, read, typed, read)
	case kind == reflect.TypeFor[time.Duration]():
		return nanoseconds(typed, read), nil
	case number:
		return read, nil
	}
	return typed, nil
}

// nanoseconds accepts a bare integer as nanoseconds, which is how programs serialize a time.Duration. It requires at
// least a millisecond, because a person who writes 10 means some other unit.
func nanoseconds(typed, read string) string {
	if ns, err := strconv.ParseInt(read, 10, 64); err == nil && ns >= int64(time.Millisecond) {
		return time.Duration(ns).String()
	}
	return typed
}

func (f *file) hasSection(name string) bool {
	return slices.ContainsFunc(f.keys, func(k key) bool { return strings.HasPrefix(k.name, name+".") })
}

func (f *file) called(prefix string) string {
	if prefix == "" {
		return "the file"
	}
	return strings.TrimSuffix(prefix, ".")
}

// example returns one key of a section, without the section's prefix.
func (f *file) example(prefix string) string {
	i := slices.IndexFunc(f.keys, func(k key) bool { return strings.HasPrefix(k.name, prefix) })
	return f.keys[i].name[len(prefix):]
}

func (f *file) fault(n *yaml.Node, format string, args ...any) {
	f.faults = append(f.faults, fmt.Errorf("%s, line %d: %s", f.path, n.Line, fmt.Sprintf(format, args...)))
}

// meantKey suggests a key for an unknown name: the same name in another section, or a similar one.
func meantKey(name string, keys []key) string {
	var names, same []string
	last := name[strings.LastIndexByte(name, '.')+1:]
	for _, k := range keys {
		names = append(names, k.name)
		if strings.HasSuffix(k.name, "."+last) {
			same = append(same, k.name)
		}
		if i := strings.IndexByte(k.name, '.'); i > 0 && !slices.Contains(names, k.name[:i]) {
			names = append(names, k.name[:i])
		}
	}
	if len(same) > 0 {
		return "; did you mean " + strings.Join(same, " or ") + "?"
	}
	return DidYouMean(name, names)
}
