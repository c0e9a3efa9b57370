package main

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

func TestNewNamesMustBeListed(t *testing.T) {
	surface := release(t)
	for name, c := range map[string]struct{ before, insert, want string }{
		"function": {"func Open", "func Close() {}\n", "public.Close"},
		"field":    {"Max int", "Min int; ", "internal/deep.Limit.Min"},
		"method":   {"func Helper", "func (*base) Reset() {}\n", "internal/inner.Config.Reset"},
		"exposed type": {"func Open", "type Leak = inner.Private\n",
			"internal/inner.Private internal/inner.Private.Secret public.Leak"},
		"unexported":  {"func Open", "func helper() {}\n", ""},
		"not exposed": {"Secret int", "More int; ", ""},
	} {
		t.Run(name, func(t *testing.T) {
			o := options{dir: edited(t, c.before, c.insert+c.before), additions: filepath.Join(t.TempDir(), "list")}
			writeFile(t, o.additions, "# None.\n")
			var out strings.Builder
			err := run(&out, o, []string{surface})
			got := strings.Join(strings.Fields(out.String()), " ")
			if got != c.want || strings.Contains(fmt.Sprint(err), o.additions) != (c.want != "") {
				t.Fatalf("got %q and error %v, want %q", got, err, c.want)
			}
			writeFile(t, o.additions, out.String())
			if err := run(t.Output(), o, []string{surface}); err != nil {
				t.Errorf("with the printed lines in the list: %v", err)
			}
		})
	}
}

func TestNewPackageAndStaleLines(t *testing.T) {
	o := options{dir: edited(t, "", ""), additions: filepath.Join(t.TempDir(), "list")}
	writeFile(t, filepath.Join(o.dir, "extra/extra.go"), "package extra\nconst Limit = 1\n")
	writeFile(t, o.additions, "public.Open\npublic.Gone\n")
	var out strings.Builder
	err := run(&out, o, []string{release(t)})
	if out.String() != "extra.Limit\n" || !strings.Contains(fmt.Sprint(err), "public.Open, public.Gone") {
		t.Errorf("got %q and error %v", out.String(), err)
	}
}
