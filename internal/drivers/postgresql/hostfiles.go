package postgresql

import (
	"strings"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// hostFiles describes the server's TLS files and Kerberos keytab outside the data directory, which a move leaves
// behind.
func (s *server) hostFiles() (files dbhost.HostFiles) {
	roles := map[string]dbhost.FileRole{"ssl_cert_file": dbhost.Certificate, "ssl_key_file": dbhost.PrivateKey}
	if s.Settings["ssl"] == "on" {
		for _, name := range tlsFileSettings {
			files.Add(s.account, s.Dir, name, s.Settings[name], roles[name])
		}
	}
	if gssRule.Match(s.Files[hbaFile]) {
		const name = "krb_server_keyfile"
		files.Add(s.account, s.Dir, name, strings.TrimPrefix(s.Settings[name], "FILE:"), "")
	}
	return files
}
