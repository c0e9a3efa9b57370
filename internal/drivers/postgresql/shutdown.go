package postgresql

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

const (
	// thirdPartyGrace is how long standbys and clients may delay a shutdown, not counting the final checkpoint.
	thirdPartyGrace = 500 * time.Millisecond
	// lingerTime is how long after the final checkpoint the move's own standby and the archiver may continue.
	lingerTime = 5 * time.Second
	// terminateInterval separates repeated signals. A process whose peer has stopped reading blocks while it sends the
	// error for the first signal, and exits on the second.
	terminateInterval = 20 * time.Millisecond
)

// shutdown is a fast shutdown in progress. Processes that delay the shutdown get SIGTERM, and never a stronger signal.
// SIGTERM cannot harm the data or the archive: the checkpointer ignores the signal, and the archiver first finishes the
// current file.
type shutdown struct {
	*server
	// subscribers are logical WAL senders, which are ended immediately: the slots preserve the subscribers' positions.
	subscribers []dbhost.Process
	// spared are the archiver and the sender of the move's standby.
	spared []dbhost.Process

	// delayed is the time spent outside the final checkpoint, and lingered the part of it after that checkpoint.
	delayed, lingered time.Duration
	polled            time.Time
}

// shutDown performs a fast shutdown, and returns when postmaster.pid is gone. At that point all child processes have
// exited, but the postmaster may not have freed the shared memory yet.
func (s *server) shutDown(ctx context.Context) error {
	down := &shutdown{server: s}
	if s.conn != nil {
		if err := down.classify(ctx); err != nil {
			return err
		}
	}
	s.disconnect()
	if err := s.host.StopUnit(ctx, s.partition.Directory, s.process); err != nil {
		return err
	}
	status, _ := s.postmaster()
	if err := s.process.Signal(syscall.SIGINT); err != nil {
		return err
	}
	s.memory.stopped, down.polled = s.process, time.Now()
	if err := terminate(down.subscribers); err != nil {
		return err
	}
	err := dbhost.Poll(ctx, "PostgreSQL to shut down", func() (bool, error) {
		if !s.process.Alive() || status != "" && !dbhost.Exists(s.path("postmaster.pid")) {
			return true, nil
		}
		return false, down.endStragglers()
	})
	if err == nil {
		s.process = dbhost.Process{}
	}
	return err
}

// classify asks the server for its processes, because a user's name can make a process title ambiguous.
func (d *shutdown) classify(ctx context.Context) error {
	rows, _ := d.conn.Query(ctx, `select pid, datname is not null from pg_stat_activity
		where backend_type = 'archiver'
			or backend_type = 'walsender' and (datname is not null or starts_with(application_name, $1))`, standbyName)
	var pid int
	var logical bool
	_, err := pgx.ForEachRow(rows, []any{&pid, &logical}, func() error {
		if logical {
			d.subscribers = append(d.subscribers, d.child(pid))
		} else {
			d.spared = append(d.spared, d.child(pid))
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("list the server's processes: %w", err)
	}
	return nil
}

// endStragglers ends the processes that have used up their time. WAL senders delay both the final checkpoint and the
// exit, and so does any client that neither reads nor completes its login.
func (d *shutdown) endStragglers() error {
	elapsed := time.Since(d.polled)
	if elapsed < terminateInterval {
		return nil
	}
	d.polled = time.Now()
	switch d.clusterState() {
	case stateShuttingDown:
		return nil
	case stateShutDown:
		d.lingered += elapsed
	}
	if d.delayed += elapsed; d.delayed < thirdPartyGrace {
		return terminate(d.subscribers)
	}
	_, children, err := Program.Find(d.partition.Directory)
	if d.lingered < lingerTime {
		children = slices.DeleteFunc(children, func(p dbhost.Process) bool { return slices.Contains(d.spared, p) })
	}
	return errors.Join(err, terminate(children))
}

func terminate(processes []dbhost.Process) (err error) {
	for _, p := range processes {
		err = errors.Join(err, p.Signal(syscall.SIGTERM))
	}
	return err
}

// Values of PostgreSQL's DBState.
const (
	stateShutDown     = 1
	stateShuttingDown = 3 // writing the final checkpoint
)

// clusterState reads the state in pg_control without starting a program. It only paces a shutdown, and is zero if the
// file cannot be read.
func (s *server) clusterState() uint32 {
	const offset = 16 // after the system identifier and two version numbers
	header := dbhost.ReadHeader(s.path(controlFile), offset+4)
	if header == nil {
		return 0
	}
	return binary.NativeEndian.Uint32(header[offset:])
}

// thirdParties describes the connections that can delay a shutdown, and returns the maximum delay.
func (s *server) thirdParties(ctx context.Context) (notes []string, delay time.Duration, err error) {
	const maxNotes = 10
	rows, _ := s.conn.Query(ctx, `
		select case when r.pid is null then 'client' when r.state = 'backup' then 'base backup'
				when datname is null then 'standby' else 'subscriber' end,
			a.application_name, coalesce(host(a.client_addr), 'a local socket'),
			coalesce(', ' || pg_size_pretty(nullif(greatest(0, pg_current_wal_flush_lsn() - flush_lsn), 0))
				|| ' behind,', '')
		from pg_stat_activity a left join pg_stat_replication r using (pid)
		where (r.pid is not null or wait_event = 'ClientWrite') and not pg_is_in_recovery()
			and not starts_with(a.application_name, 'naradctl-plane')
		order by r.pid is null, 1, 2, 3`)
	var kind, name, address, lag string
	_, err = pgx.ForEachRow(rows, []any{&kind, &name, &address, &lag}, func() error {
		effect := fmt.Sprintf("adds at most %s to the downtime", thirdPartyGrace)
		switch kind {
		case "subscriber":
			effect = "is disconnected at the freeze: point it at the new host"
		case "standby":
			effect += ": afterwards, point it at the new host if both have the same glibc and ICU, or else rebuild it"
		case "client":
			effect = "reads slowly, and " + effect
		default:
			effect = "fails unless it ends before the freeze, and " + effect
		}
		if kind != "subscriber" {
			delay = thirdPartyGrace
		}
		notes = append(notes, fmt.Sprintf("%s %q at %s%s %s", kind, name, address, lag, effect))
		return nil
	})
	if err != nil {
		return nil, 0, fmt.Errorf("list standbys and subscribers: %w", err)
	}
	if more := len(notes) - maxNotes; more > 0 {
		notes = append(notes[:maxNotes], fmt.Sprintf("%d more are listed in pg_stat_activity", more))
	}
	return notes, delay, nil
}
