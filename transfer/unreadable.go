package transfer

import (
	"io"
	"net/http"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
)

// A store marks a failed read of a service's file with the remedy cluster.CheckSourceDisk, and the destination counts
// such failures toward a halt. An RPC's error carries the remedy. A plain HTTP response carries statusUnreadable
// instead, which older destinations do not retry within an attempt either.
const statusUnreadable = http.StatusFailedDependency

func isUnreadable(err error) bool { return health.RemedyOf(err).Action == cluster.CheckSourceDisk }

// readStatus returns the HTTP status for a failure to open or read a file.
func readStatus(err error) int {
	if isUnreadable(err) {
		return statusUnreadable
	}
	return http.StatusInternalServerError
}

// responseError returns the error of a response with an unexpected status.
func responseError(res *http.Response) error {
	body, _ := io.ReadAll(io.LimitReader(res.Body, cluster.MaxExcerpt)) // a partial text is still useful
	text := strings.TrimSpace(string(body))
	if res.StatusCode == statusUnreadable {
		return cluster.Blocked("", "%s", text).WithRemedy(cluster.CheckSourceDisk)
	}
	return &statusError{res.StatusCode, text}
}
