package config

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"
)

// Size is a number of bytes. It is written as a number or with a unit, such as 64MiB or 500MB.
type Size int64

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *Size) UnmarshalText(text []byte) error { return s.Set(string(text)) }

// Set implements pflag.Value.
func (s *Size) Set(text string) error {
	n, err := ParseSize(text)
	if err != nil {
		return err
	}
	*s = Size(n)
	return nil
}

// grouped matches a byte count with thousands separators, which is unambiguous without a unit.
var grouped = regexp.MustCompile(`^[0-9]{1,3}(,[0-9]{3})+$`)

var sizePattern = regexp.MustCompile(`^([0-9]+\.?[0-9]*|\.[0-9]+) ?([A-Za-z]*)$`)

// ParseSize parses a number of bytes with an optional unit. A comma in a number with a unit is rejected, because it may
// be a thousands or a decimal separator.
func ParseSize(text string) (uint64, error) {
	t := trim(text)
	if t == "" {
		return 0, errors.New("is empty: write a size, such as 64MiB")
	}
	if grouped.MatchString(t) {
		t = strings.ReplaceAll(t, ",", "")
	}
	if strings.Contains(t, ",") {
		return 0, fmt.Errorf("%q is not a size: the comma may separate thousands or decimals; write %s or %s",
			text, strings.Replace(t, ",", ".", 1), strings.ReplaceAll(t, ",", ""))
	}
	m := sizePattern.FindStringSubmatch(strings.Join(strings.Fields(t), " "))
	if m == nil {
		return 0, fmt.Errorf("%q is not a size, such as 64MiB", text)
	}
	number, unit := m[1], m[2]
	factor, err := humanize.ParseBytes("1" + unit)
	exact, _ := new(big.Rat).SetString(number) // the pattern admits only decimals
	exact.Mul(exact, new(big.Rat).SetUint64(factor))
	n := new(big.Int).Quo(exact.Num(), exact.Denom())
	switch {
	case err != nil || !n.IsInt64():
		return 0, fmt.Errorf("%q is not a size, such as 64MiB", text)
	case unit == "" && strings.Contains(number, "."):
		return 0, fmt.Errorf("%q is not a size: a fraction needs a unit, such as 1.5MiB", text)
	case !exact.IsInt() && (factor == 1 || n.Sign() == 0): // zero often means unlimited
		return 0, fmt.Errorf("%q is not a whole number of bytes", text)
	}
	return n.Uint64(), nil
}

// Type implements pflag.Value.
func (*Size) Type() string { return "size" }

// String formats the size in the largest binary unit that is exact.
func (s Size) String() string {
	for i, unit := range []string{"TiB", "GiB", "MiB", "KiB"} {
		if u := Size(1) << (40 - 10*i); s != 0 && s%u == 0 {
			return fmt.Sprintf("%d%s", s/u, unit)
		}
	}
	return strconv.FormatInt(int64(s), 10)
}
