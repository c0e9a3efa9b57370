package cli

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/host/textfile"
	"github.com/naradctl/naradctl-plane/internal/rpc/mtls"
)

// maxTokenBytes is far above the length of an issued token.
const maxTokenBytes = 4096

// credentialsFlags adds the flags that select a context and the caller's credentials.
func (a *app) credentialsFlags(cmd *cobra.Command) {
	add := func(p *string, name, fromEnvironment, usage string) {
		cmd.PersistentFlags().StringVar(p, name, fromEnvironment, usage+" (environment: "+variableOf(name)+")")
	}
	add(&a.context, "context", os.Getenv("NARADPLANE_CONTEXT"), `saved connection settings to use, or "none"`)
	add(&a.tls.Cert, "tls-cert", os.Getenv("NARADPLANE_TLS_CERT"), "client certificate file")
	add(&a.tls.Key, "tls-key", os.Getenv("NARADPLANE_TLS_KEY"), "client key file")
	add(&a.tls.CA, "tls-ca", os.Getenv("NARADPLANE_TLS_CA"), "CA certificate file")
	add(&a.tokenFile, "token-file", os.Getenv("NARADPLANE_TOKEN_FILE"), "token file, instead of a client certificate")
	_ = cmd.RegisterFlagCompletionFunc("context", completeContexts) // the flag was just added
}

// dialCredentials loads the token and the TLS files that the flags name.
func (a *app) dialCredentials() error {
	if a.tokenFile != "" {
		b, err := textfile.Read(a.tokenFile)
		if a.token = strings.TrimSpace(string(b)); err == nil &&
			(a.token == "" || strings.ContainsAny(a.token, " \t\r\n")) {
			err = errors.New("the file must contain exactly one token")
		}
		if len(a.token) > maxTokenBytes {
			err = fmt.Errorf("a token has at most %d bytes", maxTokenBytes)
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
		return withCode(codeUsage,
			errors.New("--tls-cert, --tls-key and --tls-ca must be set together; --token-file needs only --tls-ca"))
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
	a.warnOfExpiry(time.Time{}, time.Now()) // only "cluster status" gives advance notice
	return nil
}
