package postgresql

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

const (
	fetchChunk = 4 << 20
	// partialFile matches dbhost.TempFiles.
	partialFile = ".tmp-slots"
)

// upstream is an SQL session on the source, through the standby's relay.
type upstream struct{ conn *pgx.Conn }

func (s *server) connectUpstream(ctx context.Context) (upstream, error) {
	r := loginMethod{dbhost.Endpoint{Network: "unix", Address: socketPath(s.runDir(), relayPort)}, s.Login, "postgres"}
	conn, err := s.dial(ctx, r)
	if hasCode(err, codeNoDatabase) {
		r.database = "template1"
		conn, err = s.dial(ctx, r)
	}
	return upstream{conn}, err
}

// slots returns the saved state of the source's persistent slots, and a position that the source has reached since.
func (u upstream) slots(ctx context.Context) (slots map[string]slot, position uint64, err error) {
	var files [][]byte
	err = u.conn.QueryRow(ctx, `select array_remove(array(
			select pg_read_binary_file(format('pg_replslot/%s/state', slot_name), 0, 4096, true)
			from pg_replication_slots where not temporary), null),
		pg_current_wal_flush_lsn() - '0/0'`).Scan(&files, &position)
	if err == nil {
		slots, err = parseSlots(files)
	}
	return slots, position, err
}

func (u upstream) list(ctx context.Context, dir string) ([]string, error) {
	return column(ctx, u.conn, `select pg_ls_dir($1) order by 1`, dir)
}

// copyFile writes a file of the source to w. It returns fs.ErrNotExist if the source has removed the file.
func (u upstream) copyFile(ctx context.Context, file string, w io.Writer) error {
	const binaryFormat = 1
	for offset := 0; ; offset += fetchChunk {
		args := [][]byte{[]byte(file), []byte(strconv.Itoa(offset)), []byte(strconv.Itoa(fetchChunk))}
		result := u.conn.PgConn().ExecParams(ctx, `select chunk from pg_read_binary_file($1, $2, $3, true) chunk
			where chunk is not null`, args, nil, nil, []int16{binaryFormat}).Read()
		if result.Err != nil {
			return result.Err
		}
		if len(result.Rows) == 0 {
			return fs.ErrNotExist
		}
		if n, err := w.Write(result.Rows[0][0]); err != nil || n < fetchChunk {
			return err
		}
	}
}

// installSlots stops the standby and gives it the source's current slots. It sets installed unless the source was
// unreachable, which the relay reports. An interrupted installation is repeated before the standby starts.
func (s *server) installSlots(ctx context.Context) error {
	if err := s.stopStandby(ctx); err != nil {
		return err
	}
	var slots map[string]slot
	source, err := s.connectUpstream(ctx)
	_, refused := errors.AsType[*pgconn.PgError](err)
	unreachable := err != nil && (!refused || hasCode(err, codeStartingUp))
	if err == nil {
		defer closeConn(source.conn)
		slots, err = s.fetchSlots(ctx, source)
		unreachable = err != nil && source.conn.IsClosed()
	} else if hasCode(err, codeUnauthorized) {
		err = nil // with these rules, only a source without slots offers a warm move
	}
	if unreachable {
		backoff.Sleep(ctx, followInterval)
		return nil
	}
	if err == nil {
		err = s.replaceAllSlots(slots)
	}
	if err != nil {
		return fmt.Errorf("copy the source's replication slots: %w", err)
	}
	s.memory.slots.installed = true
	return nil
}

// stopStandby performs a fast shutdown, after which a start needs neither crash recovery nor a sync of all files.
func (s *server) stopStandby(ctx context.Context) error {
	s.disconnect()
	if s.running() {
		if err := errors.Join(s.process.Signal(syscall.SIGINT), s.process.Wait(ctx)); err != nil {
			return err
		}
		s.process = dbhost.Process{}
	}
	return Program.Kill(ctx, s.partition.Directory)
}

// fetchSlots copies the files that the source's replication slots retain, and returns the slots. Consumers continue
// meanwhile, and the source removes the files that the consumers have passed. So the copy is complete only if no
// restart position has changed during a round.
func (s *server) fetchSlots(ctx context.Context, source upstream) (map[string]slot, error) {
	const maxRounds = 100
	slots, _, err := source.slots(ctx)
	for round := 0; err == nil && round < maxRounds; round++ {
		if err := s.fetchRetained(ctx, source, slots); err != nil {
			return nil, err
		}
		fetched := slots
		slots, _, err = source.slots(ctx)
		unchanged := true
		for name, before := range fetched {
			now, exists := slots[name]
			unchanged = unchanged && exists && now.restart == before.restart && now.invalid == before.invalid
		}
		if err == nil && unchanged {
			return fetched, nil
		}
	}
	if err == nil {
		err = errors.New("the slots change faster than they can be copied: pause their consumers, or raise " +
			"the copy rate")
	}
	return nil, err
}

// fetchRetained copies the files that consumers need and that the standby neither has nor will stream.
func (s *server) fetchRetained(ctx context.Context, source upstream, slots map[string]slot) error {
	if len(slots) == 0 {
		return nil
	}
	listings := map[string][]string{}
	for _, dir := range []string{snapshotDir, mappingDir, walDir} {
		names, err := source.list(ctx, dir)
		if err != nil {
			return err
		}
		listings[dir] = names
	}
	control, err := s.readControl(ctx)
	if err != nil {
		return err
	}
	size, err := segmentSize(ctx, source.conn)
	if err != nil {
		return err
	}
	var files []string
	own, _ := segmentStart(control.segment, size)
	oldest := own
	for _, original := range slots {
		files = slices.Concat(files, original.snapshots(listings[snapshotDir]), original.mappings(listings[mappingDir]))
		if original.retainsWAL() {
			oldest = min(oldest, original.restart-original.restart%size)
		}
	}
	for _, name := range listings[walDir] {
		// A standby on an earlier timeline asks for each history file since. A base backup has only the latest.
		earlierHistory := strings.HasSuffix(name, ".history") && name < control.segment
		if start, ok := segmentStart(name, size); earlierHistory || ok && start >= oldest && start < own {
			files = append(files, path.Join(walDir, name))
		}
	}
	for _, file := range files {
		if err := s.fetchFile(ctx, source, file); err != nil {
			return err
		}
	}
	return s.syncDirs(archiveDir, walDir, snapshotDir, mappingDir)
}

func segmentSize(ctx context.Context, conn *pgx.Conn) (size uint64, err error) {
	err = conn.QueryRow(ctx, `select pg_size_bytes(current_setting('wal_segment_size'))`).Scan(&size)
	return size, err
}

// fetchFile copies a file that the standby lacks, unless the source has removed it.
func (s *server) fetchFile(ctx context.Context, source upstream, file string) error {
	if dbhost.Exists(s.path(file)) {
		return nil
	}
	if path.Dir(file) == walDir {
		// Like streamed WAL, the file is marked as archived. Otherwise the promoted server would archive it again.
		if err := s.putBytes(path.Join(archiveDir, path.Base(file)+".done"), nil); err != nil {
			return err
		}
	}
	err := s.put(file, func(w io.Writer) error { return source.copyFile(ctx, file, w) })
	if errors.Is(err, fs.ErrNotExist) && dbhost.Exists(s.path(path.Dir(file))) {
		return nil
	}
	return err
}

// dirMode returns the mode of the directories that the server creates.
func (s *server) dirMode() fs.FileMode {
	if s.Settings["data_directory_mode"] == "0750" {
		return 0o750
	}
	return 0o700
}

// put atomically writes a file of any size below the data directory. The caller syncs the file's directory.
func (s *server) put(file string, write func(io.Writer) error) error {
	temp := s.path(partialFile)
	if err := s.account.Remove(temp, standbySlot); err != nil {
		return err
	}
	var f *os.File
	err := s.account.Do(func() (err error) {
		f, err = os.OpenFile(temp, os.O_WRONLY|os.O_CREATE|os.O_EXCL, s.dirMode()&^0o111)
		return err
	})
	if err != nil {
		return err
	}
	if err = write(f); err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, s.account.Remove(temp, standbySlot))
	}
	return s.account.Do(func() error { return os.Rename(temp, s.path(file)) })
}

func (s *server) putBytes(file string, content []byte) error {
	return s.put(file, func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	})
}

func (s *server) syncDirs(dirs ...string) error {
	return s.account.Do(func() (err error) {
		for _, dir := range dirs {
			err = errors.Join(err, dbhost.Sync(s.path(dir)))
		}
		return err
	})
}

// replaceAllSlots makes the given slots the only ones of the stopped standby.
func (s *server) replaceAllSlots(slots map[string]slot) error {
	names, err := s.list(slotDir)
	if err != nil || len(names)+len(slots) == 0 {
		return err
	}
	return s.replaceSlots(slices.AppendSeq(names, maps.Keys(slots)), slots)
}

// replaceSlots overwrites the named slots of the stopped standby with the source's originals. A slot without an
// original is removed.
func (s *server) replaceSlots(names []string, originals map[string]slot) error {
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		dir := path.Join(slotDir, name)
		if err := s.account.Remove(s.path(dir), standbySlot); err != nil {
			return err
		}
		original, exists := originals[name]
		if !exists {
			continue
		}
		if err := s.account.Do(func() error { return os.Mkdir(s.path(dir), s.dirMode()) }); err != nil {
			return err
		}
		if err := errors.Join(s.putBytes(path.Join(dir, "state"), original.file), s.syncDirs(dir)); err != nil {
			return err
		}
	}
	return s.syncDirs(slotDir)
}
