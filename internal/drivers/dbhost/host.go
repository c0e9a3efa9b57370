// Package dbhost provides what the built-in database drivers need from their host: finding, starting and stopping
// servers with or without systemd, acting as a server's user, checking resources, and relaying replication streams.
// It knows no database protocol.
//
// A data directory is writable by the database's user, so the contents are never trusted with the agent's privileges.
// The package acts as the database's user when accessing the files, and when running a program that a file names.
package dbhost

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/host/systemd"
	"github.com/naradctl/naradctl-plane/internal/host/textfile"
)

// Host is the configuration of one store on one node. The PostgreSQL and Redis drivers call its methods for the work
// that does not depend on the engine, such as handling accounts, units and configuration files.
type Host struct {
	// Address is the host name or IP address at which clients reach this node's servers.
	Address string
	// Advertised is the node's advertised host if the host option has replaced it in Address, and otherwise empty.
	Advertised string
	// StateDir holds the notes that must not travel with a partition. Only the agent may write to it.
	StateDir string
	// Bin is the directory of the server's programs. Empty means the usual places.
	Bin string
	// User is the operating system user of new instances.
	User string
	// Port is the port of partition 0 of a new topic. Zero derives one from the topic's name.
	Port int
	// Login and PasswordFile are the driver's credentials for the database.
	Login, PasswordFile string
	// Systemd runs servers as transient units instead of detached processes.
	Systemd bool
	// Dormant lists the stopped servers of all built-in drivers.
	Dormant systemd.DormantServers
	// OtherProduct finds the servers of the other built-in driver. It may be nil.
	OtherProduct NeighborFinder
}

var optionName = regexp.MustCompile(`(^|&)[^&=]*`)

// Parse applies options such as "bin=/opt/pg/bin&port=5500" to the defaults for a node.
func Parse(options, address, stateDir string) (Host, error) {
	h := Host{Address: address, StateDir: stateDir, Systemd: systemd.Available()}
	// A plus sign in a path is not a space.
	values, err := url.ParseQuery(optionName.ReplaceAllStringFunc(strings.ReplaceAll(options, "+", "%2B"),
		strings.ToLower))
	if err != nil {
		return h, fmt.Errorf("options must have the form KEY=VALUE&KEY=VALUE: %w", err)
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if len(values[key]) != 1 || values.Get(key) == "" {
			return h, fmt.Errorf("option %s needs exactly one value", key)
		}
		if err := h.set(key, values.Get(key)); err != nil {
			return h, fmt.Errorf("option %s: %w", key, err)
		}
	}
	return h, nil
}

func (h *Host) set(key, value string) (err error) {
	if (key == "bin" || key == "password_file") && !filepath.IsAbs(value) {
		return errors.New("must be an absolute path")
	}
	switch key {
	case "bin":
		h.Bin = value
	case "host":
		h.Advertised, h.Address = h.Address, value
	case "login":
		h.Login = value
	case "password_file":
		h.PasswordFile = value
	case "user":
		h.User = value
	case "port":
		if h.Port, err = strconv.Atoi(value); err != nil || h.Port < 1 || h.Port > maxPort {
			return fmt.Errorf("must be a number from 1 to %d", maxPort)
		}
	case "systemd":
		if h.Systemd, err = strconv.ParseBool(strings.ToLower(value)); err != nil {
			return errors.New("must be true or false")
		}
	default:
		return errors.New("unknown; the options are bin, host, login, password_file, port, systemd and user")
	}
	return nil
}

// Password reads a partition's password, or returns "" if no file is configured. The file is read on every use, so it
// can be rotated. {topic} in its path stands for the partition's topic.
func (h Host) Password(partition string) (string, error) {
	if h.PasswordFile == "" {
		return "", nil
	}
	path := h.passwordPath(partition)
	password, err := textfile.ReadLine(path)
	if err != nil {
		return "", fmt.Errorf("read password_file: %w", err)
	}
	if password == "" {
		return "", fmt.Errorf("password_file %s must contain the password as one line of UTF-8 text", path)
	}
	return password, nil
}

func (h Host) passwordPath(partition string) string {
	topic, _, _ := strings.Cut(partition, "/")
	return strings.ReplaceAll(h.PasswordFile, "{topic}", topic)
}

// LoginRemedy returns the advice for a server that has rejected the driver's login.
func (h Host) LoginRemedy(partition string) string {
	if h.PasswordFile == "" {
		return "add ?password_file=/PATH to the store in agent.stores, and &login=USER unless the default one applies"
	}
	return fmt.Sprintf("correct the password in password_file %s, or set the store's login option",
		h.passwordPath(partition))
}

const (
	maxPort = 65535
	// Derived ports lie below Linux's ephemeral range.
	firstDerivedPort = 10000
	portBlocks       = 200
	portsPerBlock    = 100
)

// PortFor returns the port of a new instance. A move never changes the port, because a client with a stale route must
// not reach another database.
func (h Host) PortFor(partition string) (int, error) {
	topic, number, _ := strings.Cut(partition, "/")
	index, err := strconv.Atoi(number)
	if err != nil {
		return 0, fmt.Errorf("invalid partition name %q", partition)
	}
	first := h.Port
	if first == 0 {
		hash := fnv.New32a()
		hash.Write([]byte(topic))
		first = firstDerivedPort + int(hash.Sum32()%portBlocks)*portsPerBlock
	}
	if first+index > maxPort {
		return 0, fmt.Errorf("%s would need port %d: lower the store's port option", partition, first+index)
	}
	return first + index, nil
}

// SparePortFor returns the first port from PortFor on that is free on the node's address.
func (h Host) SparePortFor(partition string, except ...int) (int, error) {
	first, err := h.PortFor(partition)
	if err != nil {
		return 0, err
	}
	for port := first; port <= maxPort; port++ {
		if !slices.Contains(except, port) && CheckPort(h.Address, port) == nil {
			return port, nil
		}
	}
	return 0, fmt.Errorf("no port from %d on is free: lower the store's port option", first)
}

// key is a short, stable name for a data directory.
func key(dir string) string {
	sum := sha256.Sum256([]byte(dir))
	return fmt.Sprintf("%x", sum[:6])
}

// Poll calls check until it reports completion or an error. The interval starts short because clients may be waiting,
// and grows with the elapsed time.
func Poll(ctx context.Context, what string, check func() (done bool, err error)) error {
	for start := time.Now(); ; {
		if done, err := check(); done || err != nil {
			return err
		}
		if !backoff.Sleep(ctx, min(time.Millisecond+time.Since(start)/50, 200*time.Millisecond)) {
			return fmt.Errorf("waiting for %s: %w", what, ctx.Err())
		}
	}
}

// Table holds a driver's in-memory state for each data directory.
type Table[T any] struct{ entries sync.Map }

// Get returns the entry of a directory, creating a zero value if necessary.
func (t *Table[T]) Get(dir string) *T {
	entry, _ := t.entries.LoadOrStore(dir, new(T))
	return entry.(*T)
}
