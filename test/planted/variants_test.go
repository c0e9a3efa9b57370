package planted

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// alteredPostgreSQL runs further statements on the new, empty table.
type alteredPostgreSQL struct {
	postgreSQL
	statements []string
}

func (db alteredPostgreSQL) connect(ctx context.Context, host *stores.Builtin) (session, error) {
	conn, err := host.PostgreSQL(ctx, partition)
	return alteredSession{postgresSession{conn}, db.statements}, err
}

type alteredSession struct {
	postgresSession
	statements []string
}

func (s alteredSession) prepare(ctx context.Context) error {
	err := s.postgresSession.prepare(ctx)
	for _, statement := range s.statements {
		err = errors.Join(err, s.exec(ctx, statement))
	}
	return err
}

// preallocatedPostgreSQL has a table with free pages, so that a lost write changes the size of no file.
func preallocatedPostgreSQL(r *run) scenario {
	return newWarmScenario(r, alteredPostgreSQL{statements: []string{
		fmt.Sprintf("insert into ledger select 'key-filler', repeat('x', %d) from generate_series(1, %d)",
			valueBytes+100, 3*fillBatches*batchRows),
		"delete from ledger", "vacuum (truncate false) ledger",
	}})
}

// unloggedPostgreSQL keeps its rows in an unlogged table. A correct move copies files, so the scenario has no
// methodChecker.
func unloggedPostgreSQL(r *run) scenario {
	db := alteredPostgreSQL{statements: []string{"alter table ledger set unlogged"}}
	return struct{ scenario }{newWarmScenario(r, db)}
}

// numericScenario is a tree in a store with numeric_owners. The name of its owner has another ID on the destination.
type numericScenario struct{ *treeScenario }

// nameService is a getent that knows the user "app", with the ID %[1]d.
const nameService = `#!/bin/sh
case "$*" in "passwd app" | "passwd %[1]d") echo app:x:%[1]d:%[1]d::/:/bin/sh ;; *) exit 2 ;; esac
`

func numericTree(r *run) scenario {
	s := numericScenario{&treeScenario{run: r, owners: true, owner: 54321}}
	r.cluster.Place = func(name string) (at harness.Placement, _ error) {
		id, bin := s.owner, s.prefix(name)+".bin"
		if name == destination {
			id++
		}
		at.Start = func(cmd *exec.Cmd) error {
			cmd.Env = append(cmd.Environ(), "PATH="+bin+":"+os.Getenv("PATH"))
			return cmd.Start()
		}
		return at, errors.Join(os.MkdirAll(bin, 0o700),
			os.WriteFile(filepath.Join(bin, "getent"), fmt.Appendf(nil, nameService, id), 0o700))
	}
	return s
}

func (s numericScenario) agentArgs(agent string) []string {
	args, path := s.treeScenario.agentArgs(agent), s.prefix(agent)+".yaml"
	text, err := os.ReadFile(path)
	must(s.T, errors.Join(err, os.WriteFile(path, append(text, "numeric_owners: true\n"...), 0o600)))
	return args
}
