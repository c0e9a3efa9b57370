package config

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strings"
)

var daysPattern = regexp.MustCompile(`[0-9.]+[dw]`)

// expandDays rewrites the units d (24 hours) and w (7 days) in a duration as hours, for time.ParseDuration.
func expandDays(text string) string {
	return daysPattern.ReplaceAllStringFunc(text, func(term string) string {
		number, hours := term[:len(term)-1], int64(24)
		if term[len(term)-1] == 'w' {
			hours *= 7
		}
		n, ok := new(big.Rat).SetString(number)
		if !ok {
			return term
		}
		return n.Mul(n, big.NewRat(hours, 1)).FloatString(len(number)) + "h"
	})
}

var (
	// durationTerms matches numbers with units. A space may separate them, but may not split a number or a unit.
	durationTerms = regexp.MustCompile(`^[+-]? ?([0-9.,]+ ?\pL+ ?)*[0-9.,]*$`)
	// capitalM matches an M that many people mean as months: no hours precede it, and it is last or is followed by
	// hours, days or weeks.
	capitalM = regexp.MustCompile(`^[^hH]*M($| ?[0-9.].*[hHdDwW])`)
)

// compactDuration removes the spaces from a duration and converts its units to lower case.
func compactDuration(text string) (string, error) {
	t := strings.Join(strings.Fields(trim(text)), " ")
	switch {
	case t == "":
		return "", errors.New("is empty: write a duration, such as 250ms, 10s or 1h30m")
	case strings.Contains(t, " ") && !durationTerms.MatchString(t):
		return "", fmt.Errorf("%q is not a duration: give each number one unit, such as 1h 30m", text)
	case capitalM.MatchString(t):
		return "", fmt.Errorf("%q is ambiguous: write m for minutes, or d for days; there is no unit for months", text)
	}
	return strings.ToLower(strings.ReplaceAll(t, " ", "")), nil
}
