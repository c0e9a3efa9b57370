package textfile

import (
	"bytes"
	"encoding/pem"
	"fmt"
	"strings"
)

// ReadPEM returns a file of certificates or keys in canonical form. It refuses a truncated or garbled block, which the
// standard library would skip silently. Text between blocks is a comment, as RFC 7468 allows.
func ReadPEM(path string) ([]byte, error) {
	text, err := Read(path)
	if err != nil {
		return nil, err
	}
	// Concatenated files carry byte-order marks in the middle, and may lack the line ending between them.
	tidy := strings.NewReplacer(byteOrderMark, "", "\r\n", "\n", "\r", "\n", "----------BEGIN", "-----\n-----BEGIN")
	var out, block []byte
	number, start := 0, 0
	for line := range strings.Lines(tidy.Replace(string(text))) {
		number++
		line = strings.TrimSpace(line)
		begins, ends := strings.HasPrefix(line, "-----BEGIN"), strings.HasPrefix(line, "-----END")
		if start == 0 && (begins || ends) {
			start = number
		}
		if start == 0 {
			continue
		}
		block = append(append(block, line...), '\n')
		if !ends {
			continue
		}
		decoded, _ := pem.Decode(block)
		if decoded == nil || bytes.Count(block, []byte("-----BEGIN")) != 1 {
			break
		}
		out = append(out, pem.EncodeToMemory(decoded)...)
		block, start = nil, 0
	}
	if start != 0 {
		return nil, fmt.Errorf("%s: the PEM block at line %d is truncated or garbled; copy it again", path, start)
	}
	return out, nil
}
