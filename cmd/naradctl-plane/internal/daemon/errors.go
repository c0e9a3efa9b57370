package daemon

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"syscall"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/etcd"
	"github.com/naradctl/naradctl-plane/consensus/etcdraft"
	"github.com/naradctl/naradctl-plane/internal/host/datadir"
	"github.com/naradctl/naradctl-plane/nodeagent"
)

// ConfigError is a startup failure caused by the configuration.
type ConfigError struct{ error }

// Unwrap returns the cause.
func (e ConfigError) Unwrap() error { return e.error }

// PermanentError is a failure that a restart cannot fix, so the service manager must not retry.
type PermanentError struct{ error }

// Unwrap returns the cause.
func (e PermanentError) Unwrap() error { return e.error }

func badConfig(err error) error { return ConfigError{err} }
func permanent(err error) error { return PermanentError{err} }

// isPermanent reports whether a restart would fail in the same way.
func isPermanent(err error) bool {
	_, damaged := errors.AsType[*etcdraft.DamageError](err)
	return damaged || slices.ContainsFunc(permanentErrors, func(r error) bool { return errors.Is(err, r) })
}

// startError adds the daemon and its directory to a startup failure, and marks permanent ones.
func startError(daemon, dir string, err error) error {
	wrapped := fmt.Errorf("%s cannot start with data directory %s: %w", daemon, dir, err)
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EROFS) {
		wrapped = fmt.Errorf("%w; the directory must be writable for this user, or choose another one with --data-dir",
			wrapped)
	}
	if strings.Contains(err.Error(), "--join") {
		wrapped = fmt.Errorf("%w (under systemd, replace peers with join in controller.yaml; with access control, "+
			"admit the controller first; on hosts from setup, running it again does both; "+
			"if the others have no quorum, use setup --restore)", wrapped)
	}
	if isPermanent(err) {
		return permanent(wrapped)
	}
	return wrapped
}

// permanentErrors are the failures that a restart cannot fix.
var permanentErrors = []error{
	datadir.ErrInUse, datadir.ErrOtherKind, etcdraft.ErrForeignStore, etcdraft.ErrStateMismatch,
	etcdraft.ErrOlderCopy, consensus.ErrRemoved, etcd.ErrForeign, etcd.ErrSetBack, nodeagent.ErrRemoved,
}
