package config

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"
)

func TestDurationsAreNotMisread(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"1h 30m": 90 * time.Minute, "1 h 30 m": 90 * time.Minute, "1H30M": 90 * time.Minute, "7D": 168 * time.Hour,
		"250MS": 250 * time.Millisecond, "5\u00a0s": 5 * time.Second, "0.0s": 0, "1M30S": 90 * time.Second,
	} {
		if got, err := ParseDuration(text); err != nil || got != want {
			t.Errorf("%q: got %s, %v", text, got, err)
		}
	}
	for _, text := range []string{
		"1 30m", "1h 3 0m", "1m s", "1 .5h", "1. 5h", "0 0", "1M", "1d 6M", "6M 2w", "1M15D", "1 M 12 h", "0.1ns",
	} {
		if got, err := ParseDuration(text); err == nil {
			t.Errorf("%q was accepted as %s", text, got)
		}
	}
}

func TestSizesAreNotMisread(t *testing.T) {
	for text, want := range map[string]uint64{
		"4.35MB": 4_350_000, "1.1kib": 1126, ".5K": 500, "0.0GiB": 0, "010": 10, "9007199254740993B": 1<<53 + 1,
	} {
		if got, err := ParseSize(text); err != nil || got != want {
			t.Errorf("%q: got %d, %v", text, got, err)
		}
	}
	for _, text := range []string{"0.1B", "1.5B", "0.0001KB", "1 5MB", "1MB 5", "1.2.3MB", ".", "MB", "8EiB", "1e3"} {
		if got, err := ParseSize(text); err == nil {
			t.Errorf("%q was accepted as %d", text, got)
		}
	}
}

func TestNormalizedFlags(t *testing.T) {
	for _, tc := range []struct{ args, want string }{
		{"--int=010", "10"}, {"--int=-08", "-8"}, {"--int=00", "0"}, {"--int=100", "100"}, {"--int=0x10", "16"},
		{"--bool", "true"}, {"--bool=YES", "true"}, {"--bool=Off", "false"}, {"--bool=maybe", "error"},
		{"--duration=1D", "24h0m0s"}, {"--duration=1 30m", "error"},
		{"--list=a\r\nb,\nc\n|--list=d", "[a,b,c,d]"},
		{"--map=a=1\na=1", "[a=1]"}, {"--map=a=1,a=2", "error"}, {"--map=a=1|--map=a=2", "error"},
	} {
		fs := pflag.NewFlagSet("", pflag.ContinueOnError)
		fs.Int("int", 1, "")
		fs.Bool("bool", false, "")
		fs.Duration("duration", 0, "")
		fs.StringSlice("list", nil, "")
		fs.StringToInt("map", nil, "")
		fs.VisitAll(NormalizeFlag)
		got := "error"
		if fs.Parse(strings.Split(tc.args, "|")) == nil {
			fs.Visit(func(f *pflag.Flag) { got = f.Value.String() })
		}
		if got != tc.want {
			t.Errorf("%q: got %s, want %s", tc.args, got, tc.want)
		}
	}
}

func TestConfigurationKeywordsInAnyCase(t *testing.T) {
	c, err := Load(Sources{Environ: []string{
		"NARADPLANE_CONTROLLER_BACKEND=Etcd", "NARADPLANE_TELEMETRY_OTLP_PROTOCOL=gRPC", "NARADPLANE_LOG_LEVEL=WARN",
	}})
	if got := fmt.Sprintln(c.Controller.Backend, c.Telemetry.OTLPProtocol, c.Log.Level,
		err); got != "etcd grpc warn <nil>\n" {
		t.Error(got)
	}
}

// FuzzQuantities checks that only a written zero means zero, and that a duration is the sum of its terms.
func FuzzQuantities(f *testing.F) {
	f.Add("1h", "30 m")
	f.Add("1", "30m")
	f.Add("0.1B", "1.5 KiB")
	f.Fuzz(func(t *testing.T, a, b string) {
		nonzero := strings.ContainsAny(a, "123456789")
		if n, err := ParseSize(a); err == nil && n == 0 && nonzero {
			t.Errorf("size %q is zero", a)
		}
		first, errA := ParseDuration(a)
		if errA == nil && first == 0 && nonzero {
			t.Errorf("duration %q is zero", a)
		}
		second, errB := ParseDuration(b)
		sum, err := ParseDuration(a + " " + b)
		if err == nil && errA == nil && errB == nil && first > 0 && sum != first+second {
			t.Errorf("%q and %q are %s together", a, b, sum)
		}
	})
}
