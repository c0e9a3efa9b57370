package cluster

import (
	"strconv"
	"strings"
	"unicode"
)

// OneLine escapes the characters with which text could start a line, control a terminal or reverse what follows.
func OneLine(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp, unicode.Bidi_Control) {
			b.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}

// Shorten replaces the middle of a text longer than limit bytes, so that both its subject and its remedy remain.
func Shorten(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit/2]+"…"+text[len(text)-limit/2:], "")
}
