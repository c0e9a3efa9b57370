package postgresql

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestEnvironmentFileIsNamedWithoutItsValues(t *testing.T) {
	conf := t.TempDir()
	s := server{account: dbhost.Self(), state: state{Settings: settings{"config_file": conf + "/" + mainFile}}}
	for text, want := range map[string]string{"# A = 'b'\n": "", "# A = 'b'\nAWS_KEY = 'secret'\n": "(AWS_KEY)"} {
		must.OK(t, os.WriteFile(conf+"/environment", []byte(text), 0o600))
		notes := s.environmentFileNotes([]debianCluster{{confDir: conf}})
		if got := fmt.Sprint(notes); (notes == nil) != (want == "") || !strings.Contains(got, want) ||
			strings.Contains(got, "secret") {
			t.Errorf("%q: %s", text, got)
		}
	}
}
