package dbhost

import (
	"encoding/pem"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestHostFilesThatDiffer(t *testing.T) {
	certificate := func(body string) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte(body)}))
	}
	for name, c := range map[string]struct {
		edits map[string]string
		want  string // a part of the only note
	}{
		"nothing":                  {nil, ""},
		"a comment":                {map[string]string{"cert": "issued in May\n" + certificate("a")}, ""},
		"a file that moves":        {map[string]string{"data/inside": "b"}, ""},
		"a certificate with a key": {map[string]string{"cert": certificate("b"), "key": "b"}, "another certificate"},
		"a longer chain":           {map[string]string{"cert": certificate("a") + certificate("b")}, "certificate, be"},
		"only the key":             {map[string]string{"key": "b"}, "(key) differs"},
		"a directory's entry":      {map[string]string{"crls/1": "b"}, "(crls) differs"},
		"the target of a link":     {map[string]string{"target": "b"}, "target (link) differs"},
	} {
		t.Run(name, func(t *testing.T) {
			root := t.TempDir()
			write := func(files map[string]string) {
				for name, text := range files {
					must.OK(t, os.MkdirAll(filepath.Dir(filepath.Join(root, name)), 0o700))
					must.OK(t, os.WriteFile(filepath.Join(root, name), []byte(text), 0o600))
				}
			}
			write(map[string]string{
				"cert": certificate("a"), "key": "a", "crls/1": "a", "target": "a", "data/inside": "a",
			})
			must.OK(t, os.Symlink(root+"/target", root+"/data/link"))
			must.OK(t, syscall.Mkfifo(root+"/crls/pipe", 0o600))
			var files HostFiles
			files.Add(Self(), root+"/data", "cert", root+"/cert", Certificate)
			files.Add(Self(), root+"/data", "key", "../key", PrivateKey)
			for _, path := range []string{"../crls", "link", "inside", "../absent", ""} {
				files.Add(Self(), root+"/data", filepath.Base(path), path, "")
			}
			write(c.edits)
			notes := files.Compare(Self())
			if len(notes) != min(1, len(c.want)) || !strings.Contains(strings.Join(notes, ""), c.want) {
				t.Errorf("got %q, want %q", notes, c.want)
			}
		})
	}
}
