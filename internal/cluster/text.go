package cluster

import "strings"

// Shorten replaces the middle of a text longer than limit bytes with an ellipsis. Both ends are preserved, because a
// message starts with the subject and ends with the remedy.
func Shorten(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit/2]+"…"+text[len(text)-limit/2:], "")
}
