package cli

import (
	"strings"
	"testing"
)

func TestExpandStores(t *testing.T) {
	for given, want := range map[string]string{
		"postgresql,redis":       "postgresql=postgresql redis=redis",
		"redis?password_file=/x": "redis=redis?password_file=/x",
		"pg=postgresql":          "pg=postgresql",
		"files=exec:/etc/f.yaml": "files=exec:/etc/f.yaml",
		"postgres":               "",
		"a=redis,a=postgresql":   "",
		"log=redis":              "",
	} {
		got, err := expandStores([]string{given})
		if (err != nil) != (want == "") || err == nil && strings.Join(got, " ") != want {
			t.Errorf("%s: got %v, %v; want %q", given, got, err, want)
		}
	}
}
