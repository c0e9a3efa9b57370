package redis

import "github.com/naradctl/naradctl-plane/internal/drivers/dbhost"

// hostFiles describes the TLS files in use outside the data directory, which a move leaves behind. checkACLFile
// compares the aclfile.
func (s *server) hostFiles() (files dbhost.HostFiles) {
	if s.Settings.number("tls-port") == 0 {
		return nil
	}
	roles := map[string]dbhost.FileRole{"tls-cert-file": dbhost.Certificate, "tls-key-file": dbhost.PrivateKey}
	for _, name := range []string{"tls-cert-file", "tls-key-file", "tls-ca-cert-file", "tls-ca-cert-dir",
		"tls-client-cert-file", "tls-client-key-file", "tls-dh-params-file"} {
		files.Add(s.account, s.Dir, name, s.Settings[name], roles[name])
	}
	return files
}
