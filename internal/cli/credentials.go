package cli

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/rpc/mtls"
)

// credentialsFlags are the command line tool's.
func (a *app) credentialsFlags(set func(p *string, name, value, usage string)) {
	set(&a.tls.Cert, "tls-cert", os.Getenv("NARADPLANE_TLS_CERT"), "certificate in PEM, for daemons that use TLS (environment: NARADPLANE_TLS_CERT)")
	set(&a.tls.Key, "tls-key", os.Getenv("NARADPLANE_TLS_KEY"), "its key (environment: NARADPLANE_TLS_KEY)")
	set(&a.tokenFile, "token-file", os.Getenv("NARADPLANE_TOKEN_FILE"), "file with a token, in place of a certificate (environment: NARADPLANE_TOKEN_FILE)")
	set(&a.tls.CA, "tls-ca", os.Getenv("NARADPLANE_TLS_CA"), "certificate of the authority (environment: NARADPLANE_TLS_CA)")
}

// dialCredentials loads what the flags name.
func (a *app) dialCredentials() error {
	if a.tokenFile != "" {
		b, err := config.ReadMarked(a.tokenFile)
		if a.token = strings.TrimSpace(string(b)); err == nil && (a.token == "" || strings.ContainsAny(a.token, " \t\r\n")) {
			err = errors.New("it holds no token, or more than one")
		}
		if err != nil {
			return withCode(codeUsage, fmt.Errorf("--token-file %s: %w", a.tokenFile, err))
		}
	}
	if !a.tls.Enabled() {
		return nil
	}
	files := []string{a.tls.Cert, a.tls.Key, a.tls.CA}
	if a.token != "" && a.tls.Cert == "" && a.tls.Key == "" {
		files = []string{a.tls.CA}
	}
	if slices.Contains(files, "") {
		return withCode(codeUsage, errors.New("--tls-cert, --tls-key and --tls-ca go together; with --token-file --tls-ca is enough"))
	}
	for _, path := range files {
		if err := config.CheckPath(path); err != nil {
			return withCode(codeUsage, fmt.Errorf("--tls-cert, --tls-key, --tls-ca: %w", err))
		}
	}
	var err error
	a.creds, err = mtls.Load(a.tls)
	if err != nil {
		return withCode(codeUsage, err)
	}
	return nil
}
