package config

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/pflag"
)

// NormalizeFlag makes a flag read its value as the configuration file does. pflag alone reads 010 as eight, ignores all
// but the first line of a list, and knows neither days nor yes and no.
func NormalizeFlag(f *pflag.Flag) {
	switch kind := f.Value.Type(); {
	case kind == "bool":
		f.Value = boolValue{rewritten{f.Value, func(text string) (string, error) {
			b, err := ParseBool(text)
			return strconv.FormatBool(b), err
		}}}
	case kind == "duration":
		if _, custom := f.Value.(KeywordValue); !custom {
			f.Value = rewritten{f.Value, func(text string) (string, error) {
				d, err := ParseDuration(text)
				return d.String(), err
			}}
		}
	case strings.HasPrefix(kind, "int"), strings.HasPrefix(kind, "uint"):
		f.Value = rewritten{f.Value, func(text string) (string, error) {
			return leadingZeros.ReplaceAllString(trim(text), "$1$2"), nil
		}}
	case kind == "stringSlice":
		f.Value = listValue{rewritten{f.Value, joinLines}, f.Value.(pflag.SliceValue)}
		if f.DefValue == "[]" {
			f.DefValue = "" // help recognizes an empty list only by pflag's own type
		}
	case kind == "stringToInt":
		f.Value = rewritten{f.Value, uniqueKeys()}
	}
}

// AcceptAnyCase makes a flag accept the keywords in any case. Without keywords, it converts every value to lower case.
func AcceptAnyCase(f *pflag.Flag, keywords ...string) {
	f.Value = rewritten{f.Value, func(text string) (string, error) {
		if len(keywords) == 0 || IsKeyword(text, keywords...) {
			return strings.ToLower(trim(text)), nil
		}
		return text, nil
	}}
}

// IsKeyword reports whether text is one of the keywords, ignoring case and surrounding space.
func IsKeyword(text string, keywords ...string) bool {
	for _, k := range keywords {
		if strings.EqualFold(trim(text), k) {
			return true
		}
	}
	return false
}

var (
	leadingZeros = regexp.MustCompile(`^([+-]?)[0_]*0_?([0-9])`)
	lineBreaks   = regexp.MustCompile(`[\s,]*[\r\n][\s,]*`)
)

// joinLines turns a list with one element per line into a comma-separated one.
func joinLines(text string) (string, error) { return lineBreaks.ReplaceAllString(trim(text), ","), nil }

// uniqueKeys returns a function like joinLines for KEY=VALUE lists. The function refuses a key that is given two
// different values, even in separate calls.
func uniqueKeys() func(string) (string, error) {
	seen := map[string]string{}
	return func(text string) (string, error) {
		text, err := joinLines(text)
		for pair := range strings.SplitSeq(text, ",") {
			key, value, _ := strings.Cut(pair, "=")
			if old, ok := seen[key]; ok && old != value {
				return "", fmt.Errorf("%s has two values, %s and %s", key, old, value)
			}
			seen[key] = value
		}
		return text, err
	}
}

// rewritten is a flag value whose text is rewritten before it is parsed.
type rewritten struct {
	pflag.Value
	rewrite func(string) (string, error)
}

func (v rewritten) Set(text string) error {
	text, err := v.rewrite(text)
	if err != nil {
		return err
	}
	return v.Value.Set(text)
}

type boolValue struct{ rewritten }

func (boolValue) IsBoolFlag() bool { return true }

type listValue struct {
	rewritten
	pflag.SliceValue
}

// KeywordValue is a flag's value that also accepts words, and so parses its own text.
type KeywordValue interface {
	// Keywords returns those words.
	Keywords() []string
}
