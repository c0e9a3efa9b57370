// Package steps has helpers for testing state machines: a text form for events, and a Markdown transition table.
package steps

import (
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

// Event parses a line such as "Begun inc=3 missing=100 at=5s". The first word selects one of events, which supplies the
// defaults. Each key is a prefix of a field name, and booleans need no value. "at" is the event's time.
func Event[E any](t *testing.T, line string, name func(E) string, events ...E) (e E, at time.Duration) {
	t.Helper()
	words := strings.Fields(line)
	i := slices.IndexFunc(events, func(e E) bool { return name(e) == words[0] })
	if i < 0 {
		t.Fatalf("unknown event %s", words[0])
	}
	v := reflect.New(reflect.TypeOf(events[i])).Elem()
	v.Set(reflect.ValueOf(events[i]))
	for _, word := range words[1:] {
		key, value, _ := strings.Cut(word, "=")
		field := v.FieldByNameFunc(func(n string) bool {
			return strings.HasPrefix(strings.ToLower(n), strings.ReplaceAll(key, "_", ""))
		})
		var err error
		switch {
		case key == "at":
			at, err = time.ParseDuration(value)
		case !field.IsValid():
			t.Fatalf("%q: %T has no %s", line, events[i], key)
		case field.Kind() == reflect.Bool:
			field.SetBool(true)
		case field.Type() == reflect.TypeFor[time.Duration]():
			var d time.Duration
			d, err = time.ParseDuration(value)
			field.SetInt(int64(d))
		case field.Kind() == reflect.Array: // a nonce, by its first byte
			_, err = fmt.Sscan(value, field.Index(0).Addr().Interface())
		default:
			_, err = fmt.Sscan(value, field.Addr().Interface())
		}
		if err != nil {
			t.Fatalf("%q: %v", line, err)
		}
	}
	return v.Interface().(E), at
}

// Row is a transition as the table shows it.
func Row[P fmt.Stringer](from P, event string, to []P, why string) string {
	var next []string
	for _, p := range to {
		next = append(next, p.String())
	}
	return fmt.Sprintf("| %s | %s | %s | %s |\n", from, event, strings.Join(next, ", "), why)
}

// Table checks that testdata/transitions.md matches rows. With REWRITE=1 it updates the file.
func Table(t *testing.T, rows ...string) {
	t.Helper()
	const path = "testdata/transitions.md"
	want := "| phase | result | next | why |\n|---|---|---|---|\n" + strings.Join(rows, "")
	if os.Getenv("REWRITE") != "" {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if have, err := os.ReadFile(path); err != nil || string(have) != want {
		t.Fatalf("%s is not the table (REWRITE=1 prints it): %v", path, err)
	}
}
