package cluster

import "strings"

// Shorten replaces the middle of a text longer than limit bytes, so that both its subject and its remedy remain.
func Shorten(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit/2]+"…"+text[len(text)-limit/2:], "")
}
