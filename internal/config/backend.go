package config

import (
	"net/url"
	"reflect"
	"strings"
)

// backend validates controller.backend, and rejects keys that only the other backend uses.
func (c Config) backend(f *faults) {
	cc := c.Controller
	switch cc.Backend {
	case BackendRaft:
		if def := DefaultConfig().Controller.Etcd; !reflect.DeepEqual(cc.Etcd, def) {
			f.add("controller.etcd",
				"is set, but controller.backend is raft: set it to etcd, or remove controller.etcd")
		}
	case BackendEtcd:
		if len(cc.Peers) > 0 {
			f.add("controller.peers",
				"must be empty with controller.backend etcd: the controllers find each other by controller.etcd.prefix")
		}
		if len(cc.Join) > 0 {
			f.add("controller.join",
				"must be empty with controller.backend etcd: controllers with the same controller.etcd.prefix join "+
					"automatically")
		}
		cc.Etcd.check(f, c.Insecure)
	default:
		f.add("controller.backend", "must be raft or etcd, is %q", cc.Backend)
	}
}

func (e Etcd) check(f *faults, insecure bool) {
	if len(e.Endpoints) == 0 {
		f.add("controller.etcd.endpoints", "must name etcd's members, such as https://10.0.0.1:2379")
	}
	encrypted := 0
	for _, text := range e.Endpoints {
		u, err := url.Parse(text)
		switch {
		case err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https":
			f.add("controller.etcd.endpoints", "%q is not a URL: write https://%s, or http:// if etcd has no TLS",
				text, strings.TrimLeft(text, "/"))
		case strings.Trim(u.Path, "/") != "" || u.RawQuery != "" || u.User != nil:
			f.add("controller.etcd.endpoints",
				"%s must end after the port; keys go under controller.etcd.prefix, and users into controller.etcd.user",
				u.Redacted())
		case u.Port() == "":
			f.add("controller.etcd.endpoints", "%s has no port: etcd's is usually 2379", text)
		case u.Scheme == "https":
			encrypted++
		case !insecure && !loopback(u.Hostname()):
			f.add("controller.etcd.endpoints",
				"%s is reached without TLS; use https, or insecure: true if the network is trusted", text)
		}
	}
	if encrypted > 0 && encrypted < len(e.Endpoints) {
		f.add("controller.etcd.endpoints", "must all be https, or all http")
	}
	if encrypted == 0 && e.CA+e.Cert+e.Key != "" {
		f.add("controller.etcd.endpoints", "must be https when controller.etcd.ca, cert or key is set")
	}
	if (e.Cert == "") != (e.Key == "") {
		f.add("controller.etcd.cert", "must be set together with controller.etcd.key")
	}
	if (e.User == "") != (e.PasswordFile == "") {
		f.add("controller.etcd.user", "must be set together with controller.etcd.password_file")
	}
	if p := strings.TrimRight(e.Prefix, "/"); p == "" || p[0] != '/' || strings.ContainsAny(p, " \t\x00") {
		f.add("controller.etcd.prefix", "must be a non-empty path that starts with /, such as /naradctl-plane, is %q",
			e.Prefix)
	}
	f.path("controller.etcd.ca", e.CA, false)
	f.path("controller.etcd.cert", e.Cert, false)
	f.path("controller.etcd.key", e.Key, false)
	f.path("controller.etcd.password_file", e.PasswordFile, false)
}
