package daemon

import (
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/drivers"
	"github.com/naradctl/naradctl-plane/internal/host/textfile"
	"github.com/naradctl/naradctl-plane/internal/host/treeaudit"
	"github.com/naradctl/naradctl-plane/internal/rpc/mtls"
)

// CheckAgent returns the errors in a valid configuration that depend on this host's files, such as a mistyped recipe.
// It modifies nothing, and runs no command of a store.
func CheckAgent(c config.Config) []error {
	a := c.Agent
	errs := []error{
		checkTLS(c.TLS, a.AdvertiseAddress()), checkListeners(c, "agent.listen", a.Listen),
		checkDirectory("agent.data_dir", a.DataDir), checkDirectory("agent.stores_dir", a.StoresDir),
	}
	for _, s := range a.ParseStores() {
		if err := checkStore(s.Address); err != nil {
			errs = append(errs, fmt.Errorf("agent.stores: store %s: %w", s.Name, err))
		}
	}
	return errs
}

// CheckController is CheckAgent for a controller.
func CheckController(c config.Config) []error {
	cc := c.Controller
	_, etcdErr := mtls.EtcdClient(cc.Etcd)
	errs := []error{
		checkTLS(c.TLS, cc.AdvertiseAddress()), checkListeners(c, "controller.listen", cc.Listen),
		checkDirectory("controller.data_dir", cc.DataDir), etcdErr,
	}
	if file := cc.Etcd.PasswordFile; file != "" {
		if _, err := textfile.ReadLine(file); err != nil {
			errs = append(errs, fmt.Errorf("controller.etcd.password_file: %w", err))
		}
	}
	return errs
}

func checkTLS(files config.TLS, advertise string) error {
	creds, err := mtls.Load(files)
	if err != nil {
		return err
	}
	return creds.ServeAt(advertise, zap.NewNop())
}

func checkStore(address string) error {
	handle, err := drivers.Open(address, drivers.Node{})
	if err != nil {
		return err
	}
	defer handle.Close()
	if handle.File != "" {
		_, err = treeaudit.ReadOptions(handle.File)
	}
	return err
}

// checkDirectory fails if dir or one of its parents is a file. A missing directory is valid: the daemon creates it.
func checkDirectory(key, dir string) error {
	if info, err := os.Stat(dir); err == nil && !info.IsDir() || errors.Is(err, syscall.ENOTDIR) {
		return fmt.Errorf("%s: %s, or one of its parents, is a file and not a directory", key, dir)
	}
	return nil
}

// checkListeners refuses two listeners of one daemon at the same address.
func checkListeners(c config.Config, key, listen string) error {
	taken := map[string]string{listen: key}
	for _, l := range []struct{ key, address string }{
		{"telemetry.metrics_listen", c.Telemetry.MetricsListen}, {"debug.listen", c.Debug.Listen},
	} {
		if _, port, err := net.SplitHostPort(l.address); err != nil || port == "0" {
			continue
		}
		if other, ok := taken[l.address]; ok {
			return fmt.Errorf("%s: %s is also %s: choose another port", l.key, l.address, other)
		}
		taken[l.address] = l.key
	}
	return nil
}
