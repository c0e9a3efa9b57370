package cli

import (
	"encoding/json"
	"io"
	"slices"
	"strings"
	"testing"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestUsersTextStaysOnItsLine(t *testing.T) {
	const text, want = "größe\n\x1b[8m\t\u202e", `größe\n\x1b[8m\t\u202e`
	var out strings.Builder
	row(&out, text)
	findings(&out, []*planev1.StatusFinding{{Text: text}})
	if err := (&events{app: &app{stdout: &out}}).show(&planev1.Event{Reason: text}); err != nil {
		t.Fatal(err)
	}
	if strings.Count(out.String(), want) != 3 || strings.Count(out.String(), "\n") != 3 {
		t.Errorf("got %q", out.String())
	}
}

func TestLocalCommandsPrintJSON(t *testing.T) {
	for _, command := range []string{"version", "cluster access calls --context none"} {
		var out strings.Builder
		code := Execute(t.Context(), strings.Fields(command+" -o json"), nil, &out, io.Discard)
		if code != codeDone || !json.Valid([]byte(out.String())) {
			t.Errorf("%s: exit code %d: %s", command, code, out.String())
		}
	}
}

func TestTablesSortNumbersInNames(t *testing.T) {
	if got := byName([]string{"a10", "a2"}, strings.Clone); !slices.Equal(got, []string{"a2", "a10"}) {
		t.Errorf("got %v", got)
	}
}
