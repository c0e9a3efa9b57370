package api

import (
	"context"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"unicode"

	"github.com/naradctl/naradctl-plane/controller/internal/leader"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/access"
)

// UserHeader carries the user name that an operator's client reports. It is not authenticated, and an authenticated
// name takes precedence.
const UserHeader = "Naradplane-User"

// actorHeader carries a forwarded request's actor to the leader.
const actorHeader = "Naradplane-Actor"

// maxUser bounds the length of a client-supplied user name.
const maxUser = 100

// withContext adds the request's actor to its context, and the http.ResponseController that watches use to set write
// deadlines.
func withContext(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx := context.WithValue(r.Context(), writerKey{}, http.NewResponseController(w))
		next.ServeHTTP(w, r.WithContext(leader.WithActor(ctx, actorOf(r))))
	})
}

// actorOf returns who sent a request. Over TLS, only a controller may name another actor.
func actorOf(r *http.Request) cluster.Actor {
	if hops(r) > 0 && (r.TLS == nil || access.CallerOf(r.Context()).Forwarded()) {
		if a, ok := decodeActor(r.Header.Get(actorHeader)); ok {
			return a
		}
	}
	a := cluster.Actor{Kind: cluster.ActorOperator}
	if strings.HasPrefix(r.URL.Path, "/naradplane.v1.NodeService/") ||
		strings.HasPrefix(r.URL.Path, "/naradplane.v1.MoveAuditService/") {
		a.Kind = cluster.ActorAgent
	}
	if host, _, err := net.SplitHostPort(r.RemoteAddr); err == nil {
		a.Address = host
	}
	if a.Kind == cluster.ActorAgent {
		return a // the handler takes the agent's name from the request
	}
	a.Name = printable(r.Header.Get(UserHeader))
	proven := ""
	if c := access.CallerOf(r.Context()); c != nil {
		proven = c.Name
	} else if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 {
		proven = r.TLS.PeerCertificates[0].Subject.CommonName
	}
	if name := printable(proven); name != "" {
		a.Name, a.Verified = name, true
	}
	return a
}

// printable removes unprintable characters and limits the length.
func printable(s string) string {
	s = strings.Map(func(c rune) rune {
		if !unicode.IsPrint(c) {
			return -1
		}
		return c
	}, strings.ToValidUTF8(s, ""))
	if len(s) > maxUser {
		s = strings.ToValidUTF8(s[:maxUser], "")
	}
	return strings.TrimSpace(s)
}

func encodeActor(a cluster.Actor) string {
	v := url.Values{"kind": {strconv.Itoa(int(a.Kind))}, "name": {a.Name}, "address": {a.Address}}
	if a.Verified {
		v.Set("verified", "true")
	}
	return v.Encode()
}

func decodeActor(s string) (cluster.Actor, bool) {
	v, err := url.ParseQuery(s)
	if err != nil || s == "" {
		return cluster.Actor{}, false
	}
	kind, err := strconv.ParseUint(v.Get("kind"), 10, 8)
	k := cluster.ActorKind(kind)
	if err != nil || k < cluster.ActorOperator || k > cluster.ActorAgent {
		return cluster.Actor{}, false
	}
	return cluster.Actor{Kind: k, Name: printable(v.Get("name")), Verified: v.Get("verified") == "true",
		Address: printable(v.Get("address"))}, true
}
