package cluster

import "testing"

// Different spellings of a directory clean to the same path, and invalid ones are refused.
func TestCleanAndValidateDirectory(t *testing.T) {
	for typed, want := range map[string]string{
		"/var/lib/redis": "/var/lib/redis", "/var/lib/redis/": "/var/lib/redis",
		"/var//lib/./redis//": "/var/lib/redis",
		"redis/":              "", "./redis": "", "/var/lib/x/../redis": "", "": "", "/var/lib/re\ndis/": "",
	} {
		dir := CleanDirectory(typed)
		if err := ValidateDirectory(dir); (err == nil) != (want != "") || err == nil && dir != want {
			t.Errorf("%q is %q, %v; want %q", typed, dir, err, want)
		}
	}
}
