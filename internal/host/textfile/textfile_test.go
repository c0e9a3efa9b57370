package textfile

import (
	"bytes"
	"encoding/pem"
	"errors"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/iotest"

	xencoding "golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
)

func write(t testing.TB, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// reference holds independent implementations of the encodings.
var reference = map[string]xencoding.Encoding{
	"UTF-8":    unicode.UTF8BOM,
	"UTF-16LE": unicode.UTF16(unicode.LittleEndian, unicode.UseBOM),
	"UTF-16BE": unicode.UTF16(unicode.BigEndian, unicode.UseBOM),
	"UTF-32LE": utf32.UTF32(utf32.LittleEndian, utf32.UseBOM),
	"UTF-32BE": utf32.UTF32(utf32.BigEndian, utf32.UseBOM),
}

// savedAs returns the ways in which editors save a text.
func savedAs(t *testing.T, text string) map[string]string {
	crlf := strings.ReplaceAll(text, "\n", "\r\n")
	out := map[string]string{"plain": text, "CRLF": crlf, "no final newline": strings.TrimSuffix(text, "\n")}
	for name, e := range reference {
		var err error
		if out[name], err = e.NewEncoder().String(crlf); err != nil {
			t.Fatal(err)
		}
	}
	return out
}

type sample struct {
	Name  string `yaml:"name"`
	Files struct {
		Sealed []string `yaml:"sealed"`
	} `yaml:"files"`
}

var readers = map[string]func(path string) (any, error){
	"line": func(path string) (any, error) { return ReadLine(path) },
	"PEM":  func(path string) (any, error) { text, err := ReadPEM(path); return string(text), err },
	"YAML": func(path string) (any, error) { var s sample; err := DecodeYAML(path, &s); return s, err },
}

var block = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: bytes.Repeat([]byte("der"), 40)}))

func TestFilesAsPeopleSaveThem(t *testing.T) {
	want := sample{Name: "Ä\n"}
	want.Files.Sealed = []string{"*.SST"}
	for _, tc := range []struct {
		reader, text string
		want         any
	}{
		{"line", " pä😀 \n", " pä😀 "},
		{"PEM", "subject=CA\n" + block + "\n" + block, block + block},
		{"PEM", block + byteOrderMark + block, block + block},
		{"PEM", strings.TrimSpace(block) + block, block + block},
		{"PEM", block + "  " + strings.ReplaceAll(block, "\n", " \n  "), block + block},
		{"YAML", "name: |\n  Ä\nfiles: {sealed: ['*.SST']}\n", want},
		{"YAML", "---\nName: |\n  Ä\nFILES: {Sealed: ['*.SST']}\n---\n", want},
		{"YAML", "# nothing\n", sample{}},
	} {
		for form, text := range savedAs(t, tc.text) {
			if got, err := readers[tc.reader](write(t, text)); err != nil || !reflect.DeepEqual(got, tc.want) {
				t.Errorf("%q as %s: got %q, %v", tc.text, form, got, err)
			}
		}
	}
}

func TestNothingIsIgnored(t *testing.T) {
	for _, tc := range []struct{ reader, text, want string }{
		{"line", "one\ntwo\n", "only one line"},
		{"line", "a\x00b\x00", "zero byte"},
		{"line", "\xff\xfea\x00b", "middle of a character"},
		{"line", "\xff\xfe\x00\xd8a\x00", "invalid code 0xd800"},
		{"PEM", block + block[:60], "line 6"},
		{"PEM", block[:60] + "\n" + block, "line 1"},
		{"PEM", block + block[40:], "garbled"},
		{"PEM", block + strings.Replace(block, "Z", "*", 1), "line 6"},
		{"YAML", "name: a\n---\nname: b\n", "second document"},
		{"YAML", "name: a\n---\n---\nname: b\n", "second document"},
		{"YAML", "name: a\nNAME: b\n", "already defined"},
		{"YAML", "name: a\nnmae: b\n", "line 2"},
		{"YAML", "name: \xe4\n", "not in UTF-8"},
		{"YAML", "files:\n\tsealed: []\n", "tab"},
	} {
		path := write(t, tc.text)
		_, err := readers[tc.reader](path)
		if err == nil || !strings.Contains(err.Error(), tc.want) || !strings.Contains(err.Error(), path) {
			t.Errorf("%q: got %v, want %q and the path", tc.text, err, tc.want)
		}
	}
}

func TestSizeLimit(t *testing.T) {
	if line, err := ReadLine(write(t, strings.Repeat("x", MaxBytes))); err != nil || len(line) != MaxBytes {
		t.Errorf("at the limit: %d bytes, %v", len(line), err)
	}
	for name, read := range readers {
		if _, err := read("/dev/zero"); err == nil || !strings.Contains(err.Error(), "larger than the limit") {
			t.Errorf("%s of an endless file: %v", name, err)
		}
	}
}

func TestReadErrorWithinTheMark(t *testing.T) {
	r, _ := NewReader(iotest.TimeoutReader(iotest.OneByteReader(strings.NewReader("\xff\xfea\x00"))))
	if _, err := io.ReadAll(r); !errors.Is(err, iotest.ErrTimeout) {
		t.Errorf("got %v", err)
	}
}

// FuzzNewReader checks that a conversion loses nothing: encoding its result gives the input again.
func FuzzNewReader(f *testing.F) {
	for _, seed := range []string{"", "a", "\xff\xfe=\xd8\x00\xde", "\xfe\xff\xd8\x00",
		"\xff\xfe\x00\x00a\x00\x00\x00"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, input string) {
		r, name := NewReader(iotest.OneByteReader(strings.NewReader(input)))
		text, err := io.ReadAll(r)
		if err != nil || len(text) == 0 {
			return
		}
		back := string(text)
		switch {
		case name == "UTF-8":
			back = byteOrderMark + back
		case name != "" && input[0] == 0xff:
			back, err = reference[name+"LE"].NewEncoder().String(back)
		case name != "":
			back, err = reference[name+"BE"].NewEncoder().String(back)
		}
		if err != nil || back != input {
			t.Errorf("%q was read as %q (%s): %v", input, text, name, err)
		}
	})
}

// FuzzReaders checks that no file causes a panic, and that ReadPEM keeps every block that the standard library finds.
func FuzzReaders(f *testing.F) {
	for _, seed := range []string{block + block, "Name: &a x\nfiles: {sealed: [*a]}\n", "a\n---\n"} {
		f.Add(seed)
	}
	count := func(text []byte) (n int) {
		for b, rest := pem.Decode(text); b != nil; b, rest = pem.Decode(rest) {
			n++
		}
		return n
	}
	f.Fuzz(func(t *testing.T, text string) {
		path := write(t, text)
		_ = DecodeYAML(path, &sample{})
		if got, err := ReadPEM(path); err == nil && count(got) < count([]byte(text)) {
			t.Errorf("%q was read as %q", text, got)
		}
	})
}
