package console

import (
	"crypto/rand"
	"crypto/subtle"
	"encoding/json"
	"io"
	"net/http"
	"sync"
)

const maxTokenBytes = 256

// session authenticates browsers. A browser exchanges a one-time token for the secret, so a URL in its history
// grants nothing. The secret is valid until the process exits.
type session struct {
	secret   string
	readOnly bool
	announce func(token string)

	mu    sync.Mutex
	token string
}

func newSession(readOnly bool, announce func(token string)) *session {
	s := &session{secret: rand.Text(), readOnly: readOnly, announce: announce, token: rand.Text()}
	announce(s.token)
	return s
}

func equal(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

// redeem replaces the current token if token matches it.
func (s *session) redeem(token string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !equal(token, s.token) {
		return false
	}
	s.token = rand.Text()
	s.announce(s.token)
	return true
}

func (s *session) authenticated(r *http.Request) bool {
	return equal(r.Header.Get("Authorization"), "Bearer "+s.secret)
}

// signIn accepts the one-time token in the body, or an existing session.
func (s *session) signIn(w http.ResponseWriter, r *http.Request) {
	token, err := io.ReadAll(io.LimitReader(r.Body, maxTokenBytes))
	if err != nil || !s.redeem(string(token)) && !s.authenticated(r) {
		unauthenticated(w)
		return
	}
	writeJSON(w, http.StatusOK, map[string]any{"secret": s.secret, "readOnly": s.readOnly})
}

func (s *session) require(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !s.authenticated(r) {
			unauthenticated(w)
			return
		}
		next.ServeHTTP(w, r)
	})
}

func unauthenticated(w http.ResponseWriter) {
	writeJSON(w, http.StatusUnauthorized, map[string]any{
		"code": "unauthenticated", "message": "Not signed in: open the newest link that naradctl-plane ui printed.",
	})
}

func writeJSON(w http.ResponseWriter, status int, body map[string]any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(body) // fails only if the browser has disconnected
}
