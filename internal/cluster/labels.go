package cluster

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// Limits on labels and constraints.
const (
	MaxLabels      = 32
	MaxConstraints = 16
)

// ZoneLabel is the reserved key under which constraints see a node's zone.
const ZoneLabel = "zone"

var labelPattern = regexp.MustCompile(`^[A-Za-z0-9]([A-Za-z0-9._/-]{0,61}[A-Za-z0-9])?$`)

func checkLabel(key, value string) error {
	const syntax = "use 1 to 63 letters, digits, '.', '_', '/' or '-', starting and ending with a letter or digit"
	if !labelPattern.MatchString(key) {
		return fmt.Errorf("invalid key %q: %s", key, syntax)
	}
	if !labelPattern.MatchString(value) {
		return fmt.Errorf("invalid value %q for %s: %s", value, key, syntax)
	}
	return nil
}

// Labels is a set of node labels in canonical form: comma-separated KEY=VALUE pairs sorted by key. A string, unlike a
// map, keeps the enclosing records immutable and comparable.
type Labels string

// NewLabels validates m and returns its canonical form. The error has ReasonInvalid.
func NewLabels(m map[string]string) (Labels, error) {
	if len(m) > MaxLabels {
		return "", Invalid("labels", "a node can have at most %d, got %d", MaxLabels, len(m))
	}
	for _, key := range slices.Sorted(maps.Keys(m)) {
		if key == ZoneLabel {
			return "", Invalid("labels", "the key %q is reserved: set the zone with the agent's --zone flag", key)
		}
		if err := checkLabel(key, m[key]); err != nil {
			return "", Invalid("labels", "%v", err)
		}
	}
	return LabelsOf(m), nil
}

// LabelsOf returns the canonical form of labels that have already been validated.
func LabelsOf(m map[string]string) Labels {
	var pairs []string
	for _, key := range slices.Sorted(maps.Keys(m)) {
		pairs = append(pairs, key+"="+m[key])
	}
	return Labels(strings.Join(pairs, ","))
}

// ParseLabels parses comma-separated KEY=VALUE pairs. The error has ReasonInvalid.
func ParseLabels(text string) (Labels, error) {
	m := map[string]string{}
	for _, pair := range splitList(text) {
		key, value, ok := strings.Cut(pair, "=")
		if !ok {
			return "", Invalid("labels", "%q must have the form KEY=VALUE, such as disk=nvme", pair)
		}
		key, value = strings.TrimSpace(key), strings.TrimSpace(value)
		if old, ok := m[key]; ok && old != value {
			return "", Invalid("labels", "%s has two values, %q and %q", key, old, value)
		}
		m[key] = value
	}
	return NewLabels(m)
}

// splitList returns the non-empty, trimmed items of a comma-separated list.
func splitList(text string) (items []string) {
	for item := range strings.SplitSeq(text, ",") {
		if item = strings.TrimSpace(item); item != "" {
			items = append(items, item)
		}
	}
	return items
}

// Get returns the value of key, or "" if it is not set.
func (l Labels) Get(key string) string {
	for pair := range strings.SplitSeq(string(l), ",") {
		if k, value, _ := strings.Cut(pair, "="); k == key {
			return value
		}
	}
	return ""
}

// Map returns the labels as a new map.
func (l Labels) Map() map[string]string {
	m := map[string]string{}
	for _, pair := range splitList(string(l)) {
		key, value, _ := strings.Cut(pair, "=")
		m[key] = value
	}
	return m
}

// EffectiveLabels returns the labels that constraints are matched against: the agent's, overridden by the operator's.
func (n Node) EffectiveLabels() Labels {
	if n.Labels == "" || n.AgentLabels == "" {
		return n.Labels + n.AgentLabels
	}
	m := n.AgentLabels.Map()
	maps.Copy(m, n.Labels.Map())
	return LabelsOf(m)
}

// Constraints restricts the nodes on which a topic is placed. The canonical form is a sorted, comma-separated list of
// KEY=VALUE and KEY!=VALUE terms, all of which must hold. A node without KEY satisfies KEY!=VALUE.
type Constraints string

// ParseConstraints validates text and returns its canonical form. The error has ReasonInvalid.
func ParseConstraints(text string) (Constraints, error) {
	var terms []string
	for _, term := range splitList(text) {
		if !strings.Contains(term, "=") {
			return "", Invalid("require", "%q must have the form KEY=VALUE or KEY!=VALUE, such as disk=nvme", term)
		}
		key, op, value := splitTerm(term)
		key, value = strings.TrimSpace(key), strings.TrimSpace(strings.TrimPrefix(value, "="))
		if err := checkLabel(key, value); err != nil {
			return "", Invalid("require", "%v", err)
		}
		terms = append(terms, key+op+value)
	}
	slices.Sort(terms)
	terms = slices.Compact(terms)
	if len(terms) > MaxConstraints {
		return "", Invalid("require", "a topic can have at most %d constraints, got %d", MaxConstraints, len(terms))
	}
	for _, a := range terms {
		key, op, value := splitTerm(a)
		for _, b := range terms {
			if otherKey, _, _ := splitTerm(b); op == "=" && otherKey == key && !satisfies(value, b) {
				return "", Invalid("require", "no node can satisfy both %s and %s", a, b)
			}
		}
	}
	return Constraints(strings.Join(terms, ",")), nil
}

func splitTerm(term string) (key, op, value string) {
	key, value, _ = strings.Cut(term, "=")
	if key, negated := strings.CutSuffix(key, "!"); negated {
		return key, "!=", value
	}
	return key, "=", value
}

func satisfies(actual, term string) bool {
	_, op, value := splitTerm(term)
	return (actual == value) == (op == "=")
}

// Match reports whether a node with these labels, in this zone, satisfies all constraints.
func (c Constraints) Match(labels Labels, zone string) bool {
	if c == "" {
		return true
	}
	for term := range strings.SplitSeq(string(c), ",") {
		actual := zone
		if key, _, _ := splitTerm(term); key != ZoneLabel {
			actual = labels.Get(key)
		}
		if !satisfies(actual, term) {
			return false
		}
	}
	return true
}
