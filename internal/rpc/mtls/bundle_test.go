package mtls

import (
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// During a rotation the bundle has two CAs. If the new one is damaged, that must show now and not at the switch.
func TestDamagedCertificateInABundleIsRefused(t *testing.T) {
	server := httptest.NewTLSServer(nil)
	defer server.Close()
	der := server.Certificate().Raw
	encode := func(der []byte) string {
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	good := encode(der)
	for second, want := range map[string]string{good: "", good[:200]: "truncated", encode(der[:99]): "certificate 2"} {
		file := filepath.Join(t.TempDir(), "ca.pem")
		if err := os.WriteFile(file, []byte(good+second), 0o600); err != nil {
			t.Fatal(err)
		}
		_, err := readPool("tls.ca", file)
		if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
