package textfile

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/transform"
)

// encoding is a Unicode encoding that a byte-order mark announces.
type encoding struct {
	transform.NopResetter
	mark  string
	width int // of a code unit, in bytes
	order binary.ByteOrder
}

// encodings lists the supported encodings. If one byte-order mark is a prefix of another, the longer mark comes first.
var encodings = []encoding{
	{mark: byteOrderMark, width: 1},
	{mark: "\xff\xfe\x00\x00", width: 4, order: binary.LittleEndian},
	{mark: "\x00\x00\xfe\xff", width: 4, order: binary.BigEndian},
	{mark: "\xff\xfe", width: 2, order: binary.LittleEndian},
	{mark: "\xfe\xff", width: 2, order: binary.BigEndian},
}

func (e encoding) name() string { return fmt.Sprintf("UTF-%d", 8*e.width) }

// NewReader removes a leading byte-order mark and converts the rest to UTF-8. It also returns the name of the encoding,
// which is empty without a mark. Malformed UTF-16 or UTF-32 is a read error, never a replacement character.
func NewReader(in io.Reader) (io.Reader, string) {
	r := bufio.NewReader(in)
	for n := 1; ; n++ {
		start, err := r.Peek(n) // no more than necessary, because the input may pause
		undecided := false
		for _, e := range encodings {
			undecided = undecided || len(e.mark) > len(start) && strings.HasPrefix(e.mark, string(start))
		}
		if undecided && err == nil {
			continue
		}
		var rest io.Reader = r
		if err != nil && !errors.Is(err, io.EOF) {
			rest = io.MultiReader(io.LimitReader(r, int64(len(start))), failedReader{err}) // Peek consumed the error
		}
		for _, e := range encodings {
			if !strings.HasPrefix(string(start), e.mark) {
				continue
			}
			_, _ = io.CopyN(io.Discard, rest, int64(len(e.mark))) // these bytes are buffered
			if e.width == 1 {
				return rest, e.name()
			}
			return transform.NewReader(rest, e), e.name()
		}
		return rest, ""
	}
}

type failedReader struct{ err error }

func (r failedReader) Read([]byte) (int, error) { return 0, r.err }

// Transform implements transform.Transformer for UTF-16 and UTF-32.
func (e encoding) Transform(dst, src []byte, atEOF bool) (written, read int, err error) {
	for read < len(src) {
		r, n := e.decode(src[read:])
		switch {
		case n == 0 && atEOF:
			return written, read, fmt.Errorf("the %s text ends in the middle of a character", e.name())
		case n == 0:
			return written, read, transform.ErrShortSrc
		case !utf8.ValidRune(r):
			return written, read, fmt.Errorf("the %s text contains the invalid code %#x", e.name(), uint32(r))
		case len(dst)-written < utf8.RuneLen(r):
			return written, read, transform.ErrShortDst
		}
		written += utf8.EncodeRune(dst[written:], r)
		read += n
	}
	return written, read, nil
}

// decode returns the first character and its length, which is zero if src is too short. An unpaired surrogate is
// returned as it is.
func (e encoding) decode(src []byte) (rune, int) {
	switch {
	case len(src) < e.width:
		return 0, 0
	case e.width == 4:
		return rune(e.order.Uint32(src)), 4
	}
	first := rune(e.order.Uint16(src))
	switch {
	case !utf16.IsSurrogate(first):
		return first, 2
	case len(src) < 4:
		return 0, 0
	}
	if r := utf16.DecodeRune(first, rune(e.order.Uint16(src[2:]))); r != utf8.RuneError {
		return r, 4
	}
	return first, 2
}
