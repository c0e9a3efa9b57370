package compose

import (
	"cmp"
	"context"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/naradctl/naradctl-plane/internal/host/users"
)

// Compose replaces "~" and $HOME with the home directory of the invoking user, and no label records that user. The
// containers show the result, so the driver uses the home directory with which the files explain them best.

// home returns the value of HOME for Compose.
func (in invocation) home() string { return cmp.Or(in.Home, os.Getenv("HOME"), "/root") }

// readAsUser is readConfig with the home directory of the user who has started the project.
func (d *Driver) readAsUser(ctx context.Context, p *project) (*config, error) {
	c, err := d.readConfig(ctx, p.dir, p.invocation)
	var homes []string
	if err == nil {
		homes = p.otherHomes(c)
	} else if len(p.containers) > 0 { // a file below "~" may be missing
		homes = []string{ownerHome(p.dir)}
	}
	for _, home := range slices.Compact(slices.Clone(homes)) {
		in := p.invocation
		if in.Home = home; home == "" || home == p.home() {
			continue
		}
		other, otherErr := d.readConfig(ctx, p.dir, in)
		if otherErr == nil && (err != nil || len(p.otherHomes(other)) < len(homes)) {
			return other, nil
		}
	}
	return c, err
}

// otherHomes returns the sorted home directories with which the containers appear to have been created. Each comes from
// a container's mount or variable that differs from the declared value only in the home directory.
func (p *project) otherHomes(c *config) (homes []string) {
	compare := func(want, got string) {
		before, after, found := strings.Cut(want, c.in.home())
		rest, begins := strings.CutPrefix(got, before)
		if home, ends := strings.CutSuffix(rest, after); found && begins && ends && want != got &&
			strings.HasPrefix(home, "/") {
			homes = append(homes, home)
		}
	}
	for _, one := range p.containers {
		declared := c.Services[one.service()]
		for _, m := range one.Mounts {
			if want := c.bindAt(declared, m.Destination); want != "" && resolve(want) != resolve(m.Source) {
				compare(want, m.Source)
			}
		}
		for key, got := range variablesOf(one.Config.Env) {
			if want := declared.Environment[key]; want != nil {
				compare(*want, got)
			}
		}
	}
	slices.Sort(homes)
	return homes
}

// ownerHome returns the home directory of a path's owner, or "".
func ownerHome(path string) string {
	if info, err := os.Stat(path); err == nil {
		if owner, err := users.ByID(strconv.Itoa(int(info.Sys().(*syscall.Stat_t).Uid))); err == nil {
			return owner.HomeDir
		}
	}
	return ""
}
