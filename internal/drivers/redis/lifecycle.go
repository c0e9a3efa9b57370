package redis

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// reconnectTime is how long clients are given to find a promoted server.
const reconnectTime = time.Second

// existingAOF returns the append-only file that the server would load, or "".
func (s *server) existingAOF() string {
	for _, path := range []string{s.manifest(), s.resolve(s.aofName())} {
		if s.Settings["appendonly"] == "yes" && dbhost.Exists(path) {
			return path
		}
	}
	return ""
}

// configure completes the state of a stopped server. It refuses to start empty where data is expected.
func (s *server) configure(ctx context.Context, fresh bool) error {
	if s.Settings == nil {
		if err := s.useDefaults(ctx); err != nil {
			return err
		}
	}
	s.relocate(ctx)
	expectsFiles := s.Settings["appendonly"] == "yes" || s.Phase != serving
	if !fresh && expectsFiles && s.existingAOF() == "" && !dbhost.Exists(s.dump()) {
		return fmt.Errorf("%s has neither an append-only file nor a snapshot: check that its disk is mounted", s.Dir)
	}
	return nil
}

// start starts a stopped server and connects to it.
func (s *server) start(ctx context.Context, fresh bool) (err error) {
	if s.host.KeptUnit(s.partition.Directory) != "" {
		return s.startInUnit(ctx)
	}
	if err := s.configure(ctx, fresh); err != nil {
		return err
	}
	if err := s.host.AwaitAddresses(ctx, strings.Fields(s.Settings["bind"])); err != nil {
		return err
	}
	// The unit's configuration file lacks runtime changes, which may select the files that hold the latest writes.
	if s.Phase == serving && s.Undo["appendonly"] == "" {
		if s.process, err = s.host.StartUnit(ctx, s.program(sameData), s.Dir); err != nil {
			return err
		}
		if s.running() {
			return s.awaitConnection(ctx)
		}
	}
	// An orphaned child could still replace the snapshot.
	if err := s.program(sameAddress).Kill(ctx, s.Dir); err != nil {
		return err
	}
	if err := s.yieldPorts(); err != nil {
		return err
	}
	if err := s.checkPorts(); err != nil {
		return err
	}
	if err := s.preferSnapshot(); err != nil {
		return err
	}
	binary, upgraded, err := s.currentBinary(ctx)
	if err == nil && upgraded {
		err = s.dropRetiredSettings(ctx, binary)
	}
	if err != nil {
		return err
	}
	if err := s.compactAOF(ctx, binary); err != nil {
		return err
	}
	if err := s.save(); err != nil {
		return err
	}
	return s.launch(ctx, binary)
}

// preferSnapshot turns appendonly off if only a snapshot holds the data, because Redis would ignore that and start
// empty. maintain turns it on again after loading.
func (s *server) preferSnapshot() error {
	if s.Settings["appendonly"] != "yes" || s.existingAOF() != "" || !dbhost.Exists(s.dump()) {
		return nil
	}
	if s.isStandby() {
		return fmt.Errorf("the append-only file %s is missing", s.manifest())
	}
	s.journal(settings{"appendonly": "no"})
	s.Settings["appendonly"] = "no"
	return nil
}

// serve waits until a connected server has loaded its data, and makes it available to clients.
func (s *server) serve(ctx context.Context) error {
	info, err := s.client.infoOnceLoaded(ctx)
	if err != nil {
		return s.explain(ctx, err)
	}
	s.memory.noteLoaded(info)
	// A restart takes the users from an aclfile. If a move caused it, the changes that were not saved there survive.
	if s.Phase != serving && s.Settings["aclfile"] != "" || s.arrived {
		if err := s.applyUsers(ctx); err != nil {
			return err
		}
	}
	promoting := s.Phase == proven
	if promoting {
		if err := s.promote(ctx); err != nil {
			return err
		}
	}
	if err := s.publishSocket(ctx); err != nil {
		return err
	}
	tempDump := s.TempDump
	s.Phase, s.TempDump, s.KeptAs = serving, false, ""
	s.memory.holdUntil, s.memory.savesBefore = time.Time{}, ""
	if promoting {
		// A later probe undoes a temporary append-only file. That forks, which would prolong the pause for clients
		// that have not reconnected yet.
		s.memory.holdUntil = time.Now().Add(reconnectTime)
		if s.Unit != nil {
			return errors.Join(s.guardConfig(), s.save())
		}
		return errors.Join(s.save(), s.writeConfig(s.Settings))
	}
	if err := s.maintain(ctx); err != nil || !tempDump {
		return err
	}
	return s.account.Remove(s.dump(), moveSnapshot)
}

// resume ends a freeze, or an interrupted stop.
func (s *server) resume(ctx context.Context) error {
	switch {
	case s.Phase == stopping && s.running():
		return s.abortStop(ctx)
	case s.Phase != paused:
		return nil
	case s.running():
		if err := s.awaitConnection(ctx); err != nil {
			return err
		}
		info, err := s.client.info(ctx)
		if err != nil {
			return err
		}
		s.noteFreezeSurvival(info)
		if err := s.thaw(ctx); err != nil {
			return err
		}
	default:
		// The server has crashed or its host has restarted. It recovers as it would have without a move.
		s.noteFreezeSurvival(nil)
		if err := s.removeHiddenSocket(); err != nil {
			return err
		}
	}
	s.Phase, s.Freeze = serving, nil
	return s.save()
}

// abortStop cancels a stop that an earlier release began. A server that still listens is unpaused. Otherwise the server
// is killed for a restart, which is safe: that release closed the ports only after saving all data.
func (s *server) abortStop(ctx context.Context) error {
	intact, err := s.intact(ctx)
	if err != nil {
		return err
	}
	if intact {
		err := s.client.run(ctx, "client", "unpause")
		if refused(err, "LOADING") {
			return nil
		}
		return err
	}
	return s.kill(ctx)
}

// intact connects to the server and reports whether it still accepts clients.
func (s *server) intact(ctx context.Context) (bool, error) {
	err := s.connect(ctx)
	if err != nil && s.Phase == stopping && ctx.Err() == nil && !errors.Is(err, errDenied) {
		// A server that is shutting down or starting has nothing unsaved, either.
		if errors.Is(err, errNotListening) || dbhost.Absent(err) || s.exits(ctx) {
			return false, nil
		}
	}
	if err != nil || s.Phase != stopping {
		return err == nil, err
	}
	ports, err := s.client.get(ctx, "*port")
	return ports["port"] == s.Settings["port"] && ports["tls-port"] == s.Settings["tls-port"], err
}

// kill ends the server and its children without saving.
func (s *server) kill(ctx context.Context) error {
	dir := s.partition.Directory
	stop := s.host.StopUnit(ctx, dir, s.process)
	if !s.running() {
		stop = s.host.StopKeptUnit(ctx, dir) // its Restart= may be pending
	}
	if stop != nil {
		return stop
	}
	own := s.program(sameAddress)
	if err := errors.Join(s.process.Signal(syscall.SIGKILL), s.process.Wait(ctx), own.Kill(ctx, dir)); err != nil {
		return err
	}
	if s.fenced != "" {
		if err := own.Kill(ctx, s.fenced); err != nil {
			return err
		}
	}
	s.process = dbhost.Process{}
	return s.unpublishSocket()
}

// stop ends the server, with all of its data on disk.
func (s *server) stop(ctx context.Context) error {
	// A standby is either disposable or was synced by Prove.
	if !s.running() || s.isStandby() {
		return s.kill(ctx)
	}
	if s.Phase == paused {
		return s.stopPaused(ctx)
	}
	intact, err := s.intact(ctx)
	if err != nil {
		return err
	}
	if !intact || errors.Is(s.checkStateRemains(ctx), errStandbyDeleted) {
		return s.kill(ctx)
	}
	info, err := s.record(ctx)
	if err != nil {
		return err
	}
	if info["loading"] == "1" {
		return s.kill(ctx)
	}
	if info, err = s.freeze(ctx, info); err != nil {
		return err
	}
	if err := s.persist(ctx, info, s.saveSnapshot); err != nil {
		return err
	}
	return s.killPaused(ctx)
}

// hasAOF reports whether the server keeps a working append-only file.
func (s *server) hasAOF(info settings) bool { return s.existingAOF() != "" && aofError(info) == nil }

// enablingAOF reports whether the operator has just enabled the append-only file. The state records appendonly only
// once the file is complete, but a move must carry the setting before that.
func (s *server) enablingAOF(info settings) bool {
	return info["aof_enabled"] == "1" && s.Settings["appendonly"] == "no" && s.Undo["appendonly"] == ""
}

// persist puts all data of a paused server on disk: in its append-only file if it has one, and otherwise by snapshot.
func (s *server) persist(ctx context.Context, info settings, snapshot func(context.Context, settings) error) error {
	if s.hasAOF(info) {
		if _, err := s.client.await(ctx, "the append-only file to be written", aofWritten); err != nil {
			return err
		}
		return s.syncAOF()
	}
	if s.Settings["appendonly"] == "yes" || s.enablingAOF(info) {
		// The next start must load the snapshot.
		s.Settings["appendonly"] = "yes"
		s.journal(settings{"appendonly": "no"})
		s.Settings["appendonly"] = "no"
	}
	if original := s.original(); original["save"] == "" && original["appendonly"] == "no" && !dbhost.Exists(s.dump()) {
		s.TempDump = true
	}
	if err := s.save(); err != nil {
		return err
	}
	return snapshot(ctx, info)
}

// saveSnapshot has the server write a snapshot in the foreground.
func (s *server) saveSnapshot(ctx context.Context, _ settings) error {
	if err := s.endChildren(ctx); err != nil {
		return err
	}
	if err := s.client.run(ctx, "save"); err != nil {
		return fmt.Errorf("write a snapshot (check free space in %s): %w", s.Dir, err)
	}
	return nil
}

func aofWritten(info settings) (bool, error) {
	if info["aof_enabled"] != "1" {
		return false, errors.New("appendonly was turned off during the move")
	}
	return info["aof_buffer_length"] == "0", aofError(info)
}
