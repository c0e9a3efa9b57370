package config

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// set puts what a source says of a key into its field. A list is one text for each element, anything else is one text.
func set(field reflect.Value, texts []string) error {
	if list, ok := field.Addr().Interface().(*[]string); ok {
		var err error
		*list, err = ParseList(texts)
		return err
	}
	if len(texts) != 1 {
		return errors.New("must be one value, not a list")
	}
	text := trim(texts[0])
	if err := checkPlain(text); err != nil {
		return err
	}
	var err error
	switch p := field.Addr().Interface().(type) {
	case *string:
		*p = text
	case *bool:
		*p = false
		if text != "" { // an empty variable switches off
			*p, err = ParseBool(text)
		}
	case *int:
		*p, err = parseInt(text)
	case *Size:
		err = p.Set(text)
	case *time.Duration:
		*p, err = ParseDuration(text)
	default:
		panic("config: no reader for " + field.Type().String())
	}
	return err
}

// ParseList splits each text at its commas, so that a list means the same as YAML's list, as one text, and as a list of
// texts that have commas. What is empty, as after a last comma, is no element.
func ParseList(texts []string) ([]string, error) {
	list := []string{}
	for _, text := range texts {
		for part := range strings.SplitSeq(text, ",") {
			part = besideEquals.ReplaceAllString(trim(part), "=")
			if err := checkPlain(part); err != nil {
				return nil, err
			}
			if fields := strings.Fields(part); len(fields) > 1 {
				return nil, fmt.Errorf("%q contains a space: separate the elements by commas: %s",
					part, strings.Join(fields, ","))
			}
			if part != "" {
				list = append(list, part)
			}
		}
	}
	return list, nil
}

// besideEquals is the space that some put around the sign in name = host:port.
var besideEquals = regexp.MustCompile(`\s*=\s*`)

// ParseBool reads a truth value in any of YAML's words, since people use them everywhere.
func ParseBool(text string) (bool, error) {
	switch strings.ToLower(trim(text)) {
	case "true", "t", "1", "yes", "y", "on":
		return true, nil
	case "false", "f", "0", "no", "n", "off":
		return false, nil
	}
	return false, fmt.Errorf("%q is not true or false", text)
}

func parseInt(text string) (int, error) {
	n, err := strconv.Atoi(text)
	if err != nil {
		return 0, fmt.Errorf("%q is not a whole number", text)
	}
	return n, nil
}

// ParseDuration reads a duration in Go's syntax, extended by days and weeks, spaces around units, and units in any
// case. The error for another common spelling suggests the accepted one.
func ParseDuration(text string) (time.Duration, error) {
	t, err := compactDuration(text)
	if err != nil {
		return 0, err
	}
	if d, err := time.ParseDuration(expandDays(t)); err == nil {
		if d == 0 && strings.ContainsAny(t, "123456789") { // zero often means unlimited
			return 0, fmt.Errorf("%q is shorter than a nanosecond", text)
		}
		return d, nil
	}
	if _, err := strconv.ParseFloat(t, 64); err == nil {
		return 0, fmt.Errorf("%q is not a duration: it has no unit; write %ss for seconds or %sms for milliseconds",
			text, t, t)
	}
	if meant := respell(t); meant != "" {
		if _, err := time.ParseDuration(meant); err != nil {
			return 0, fmt.Errorf("%q is too long: the limit is 292 years", text)
		}
		return 0, fmt.Errorf("%q is not a duration: write %s", text, meant)
	}
	return 0, fmt.Errorf("%q is not a duration, such as 250ms, 10s or 1h30m", text)
}

// spelled are units as people write them, and how often which of Go's they are.
var spelled = []struct {
	names []string
	unit  string
	times float64
}{
	{[]string{"msec", "msecs", "millisecond", "milliseconds"}, "ms", 1},
	{[]string{"s", "sec", "secs", "second", "seconds"}, "s", 1},
	{[]string{"min", "mins", "minute", "minutes"}, "m", 1},
	{[]string{"h", "hr", "hrs", "hour", "hours"}, "h", 1},
	{[]string{"d", "day", "days"}, "h", 24},
	{[]string{"w", "week", "weeks"}, "h", 24 * 7},
}

var oneUnit = regexp.MustCompile(`^([0-9]+(?:[.,][0-9]+)?)(\pL+)$`)

// respell says what a duration of another spelling is in ours; nothing when that is not clear.
func respell(t string) string {
	m := oneUnit.FindStringSubmatch(t)
	if m == nil {
		return ""
	}
	n, err := strconv.ParseFloat(strings.Replace(m[1], ",", ".", 1), 64)
	if err != nil {
		return ""
	}
	if _, err := time.ParseDuration("1" + m[2]); err == nil {
		return strconv.FormatFloat(n, 'f', -1, 64) + m[2]
	}
	for _, s := range spelled {
		if slices.Contains(s.names, strings.ToLower(m[2])) {
			return strconv.FormatFloat(n*s.times, 'f', -1, 64) + s.unit
		}
	}
	return ""
}
