package treeaudit

import (
	"os"
	"path/filepath"
	"reflect"
	"testing"
)

func TestReadOptions(t *testing.T) {
	for text, want := range map[string]Options{
		"start: run\n":                              {},
		"files:\n":                                  {},
		"needs: [uname]\nNumeric_Owners: yes\n":     {NumericOwners: true},
		"files: {sealed: [a], omitted: [b/*, 1]}\n": {Omitted: []string{"b/*", "1"}},
	} {
		path := filepath.Join(t.TempDir(), "store.yaml")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := ReadOptions(path); err != nil || !reflect.DeepEqual(*got, want) {
			t.Errorf("%q: got %+v, %v", text, got, err)
		}
	}
}
