package directory

import (
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
)

func TestBaselineClassifiesWhatAStartDid(t *testing.T) {
	for script, want := range map[string]drift{
		"cat aof; chmod 600 aof":         driftNone,
		"echo 1 >server.pid":             driftNone,
		"echo more >>aof":                driftExtended,
		"mkdir d; touch d/new":           driftExtended,
		"printf X 1<>aof":                driftModified,
		"seq 5 5000 >aof":                driftModified,
		"cp -p aof tmp; mv tmp aof":      driftModified,
		"rm small":                       driftModified,
		"rm aof":                         driftTruncated,
		"echo more >>small; echo 1 >aof": driftTruncated,
	} {
		data, meta := t.TempDir(), t.TempDir()
		shell(t, data, "seq 1000 >aof; echo 1 >small; touch -t 202001010000 aof small")
		b, err := takeBaseline(data, driver.Files{Omitted: []string{"*.pid"}}, nil)
		if err == nil {
			err = b.write(meta)
		}
		if err == nil {
			b, err = readBaseline(meta)
		}
		if err != nil {
			t.Fatal(err)
		}
		shell(t, data, script)
		if got, detail := b.compare(data); got != want {
			t.Errorf("%s: drift %d (%s), want %d", script, got, detail, want)
		}
		b.Taken = time.Unix(0, b.Files[0].Modified)
		if got, _ := b.compare(data); got == driftNone {
			t.Errorf("%s: a timestamp as recent as the baseline was trusted", script)
		}
	}
}
