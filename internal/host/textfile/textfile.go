// Package textfile reads the small files that people write: configurations, secrets, certificates and templates. Each
// function consumes the whole file or returns an error that names the file. All functions accept byte-order marks,
// UTF-16, UTF-32 and CRLF, and work on pipes.
//
// It does not interpret values, and does not guess an encoding that has no byte-order mark.
package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode/utf8"
)

// MaxBytes is the size limit of a file.
const MaxBytes = 4 << 20

const byteOrderMark = "\ufeff"

// ReadBytes returns a file's bytes unchanged. It refuses a file of more than limit bytes without reading the rest.
func ReadBytes(path string, limit int) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	raw, err := io.ReadAll(io.LimitReader(f, int64(limit)+1))
	if err := errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	if len(raw) > limit {
		return nil, fmt.Errorf("%s is larger than the limit of %d bytes; check the path", path, limit)
	}
	return raw, nil
}

// Read returns a file's text. A file with a byte-order mark is converted to UTF-8; any other is returned unchanged.
func Read(path string) ([]byte, error) {
	raw, err := ReadBytes(path, MaxBytes)
	if err != nil {
		return nil, err
	}
	in, _ := NewReader(bytes.NewReader(raw))
	text, err := io.ReadAll(in)
	if err != nil {
		return nil, fmt.Errorf("%s: %w; save it as UTF-8", path, err)
	}
	if i := bytes.IndexByte(text, 0); i >= 0 {
		return nil, fmt.Errorf("%s is not UTF-8 text: it has a zero byte in line %d; save it as UTF-8",
			path, lineOf(text, i))
	}
	return text, nil
}

// ReadUTF8 is like Read, but refuses legacy encodings such as Latin-1.
func ReadUTF8(path string) ([]byte, error) {
	text, err := Read(path)
	if err != nil {
		return nil, err
	}
	for i := 0; i < len(text); {
		r, n := utf8.DecodeRune(text[i:])
		if r == utf8.RuneError && n == 1 {
			return nil, fmt.Errorf("%s is not in UTF-8: check the non-ASCII characters in line %d; save it as UTF-8",
				path, lineOf(text, i))
		}
		i += n
	}
	return text, nil
}

// ReadLine returns the only line of a file, such as a password, without its line ending. Errors never quote the text.
func ReadLine(path string) (string, error) {
	text, err := Read(path)
	if err != nil {
		return "", err
	}
	line := strings.TrimRight(string(text), "\r\n")
	if strings.ContainsAny(line, "\r\n") {
		return "", fmt.Errorf("%s must contain only one line", path)
	}
	return line, nil
}

func lineOf(text []byte, at int) int { return 1 + bytes.Count(text[:at], []byte("\n")) }
