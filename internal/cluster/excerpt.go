package cluster

import (
	"strings"
	"unicode"
)

// MaxExcerpt is the maximum length of an Excerpt in bytes.
const MaxExcerpt = 800

// Excerpt turns command output into one bounded line of valid UTF-8. Long text loses its middle, because the start
// names the operation and the end usually names the cause.
func Excerpt(text string) string {
	words := strings.FieldsFunc(text, func(r rune) bool { return unicode.IsSpace(r) || unicode.IsControl(r) })
	text = strings.Join(words, " ")
	if len(text) > MaxExcerpt {
		const head, gap = MaxExcerpt / 4, " ... "
		text = text[:head] + gap + text[len(text)-(MaxExcerpt-head-len(gap)):]
	}
	return strings.ToValidUTF8(text, "?")
}
