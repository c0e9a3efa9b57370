package daemon

import (
	"net"
	"net/http"
	"sync/atomic"
	"time"
)

// foreignCallerFor is how long a refused caller from another cluster is remembered. It exceeds the interval at which
// such an agent retries.
const foreignCallerFor = 30 * time.Second

// foreignCallers remembers the last daemon of another cluster that a controller has refused.
type foreignCallers struct{ last atomic.Pointer[foreignCall] }

type foreignCall struct {
	host string
	at   time.Time
}

func (f *foreignCallers) note(r *http.Request) {
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	f.last.Store(&foreignCall{host, time.Now()})
}

// recent returns the IP address of the last refused caller, or "" if there was none within foreignCallerFor.
func (f *foreignCallers) recent() string {
	if call := f.last.Load(); call != nil && time.Since(call.at) < foreignCallerFor {
		return call.host
	}
	return ""
}
