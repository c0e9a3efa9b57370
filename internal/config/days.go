package config

import (
	"math/big"
	"regexp"

	"github.com/spf13/pflag"
)

var daysPattern = regexp.MustCompile(`[0-9.]+[dw]`)

// ExpandDays rewrites the units d (24 hours) and w (7 days) in a duration as hours, for time.ParseDuration.
func ExpandDays(text string) string {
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

// AcceptDays makes a duration flag accept the units d and w. It leaves other flags unchanged.
func AcceptDays(f *pflag.Flag) {
	if f.Value.Type() == "duration" {
		f.Value = daysValue{f.Value}
	}
}

type daysValue struct{ pflag.Value }

func (v daysValue) Set(text string) error { return v.Value.Set(ExpandDays(text)) }
