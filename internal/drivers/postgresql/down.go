package postgresql

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

// OfferDown implements contract.Hooks. The recorded state and the files stand in for the server. The destination's
// Check runs the crash recovery.
func (d *Driver) OfferDown(ctx context.Context, p driver.Partition) (offer driver.Offer, err error) {
	s, err := d.load(p)
	switch {
	case err != nil:
		return offer, err
	case s.Settings == nil:
		offer.Blockers = []string{dbhost.NeverRecorded}
		return offer, nil
	case s.Phase != serving || dbhost.Exists(s.path(standbySignal)):
		offer.Blockers = dbhost.Messages(ctx, errStandby)
	case dbhost.Exists(s.path(recoverySignal)):
		offer.Blockers = []string{"the server is recovering a backup: let it finish on this host"}
	}
	offer.Blockers = append(offer.Blockers, s.configBlockers()...)
	offer.Blockers = append(offer.Blockers, s.externalTablespaces()...)
	offer.Blockers = append(offer.Blockers, dbhost.Messages(ctx, s.checkWALFiles(ctx))...)
	offer.Notes = []string{"the server is down, so its extensions and the locales of its databases cannot be " +
		"checked: install the same packages on the new host"}
	if config := s.Settings["config_file"]; !s.moves(config) {
		offer.Notes = append(offer.Notes, "edits in "+filepath.Dir(config)+" since the server last ran do not move")
	}
	out := spec{Versions: readVersions(ctx, s.Bin)}
	s.addConfiguredNeeds(&out, nil)
	offer.Blockers = append(offer.Blockers, s.offerUnit(ctx, &out)...)
	offer.Spec, err = s.encodeSpec(out)
	return offer, err
}

// externalTablespaces describes the tablespaces that a file move would leave behind.
func (s *server) externalTablespaces() (blockers []string) {
	for _, link := range s.glob("pg_tblspc/*") {
		target, err := os.Readlink(s.path(link))
		if err == nil && (filepath.IsAbs(target) || !filepath.IsLocal(filepath.Join("pg_tblspc", target))) {
			blockers = append(blockers, fmt.Sprintf("the tablespace in %s is outside the data directory: start the "+
				"server on this host, move its contents with ALTER TABLE ALL IN TABLESPACE, and drop it", target))
		}
	}
	return blockers
}

// checkWALFiles verifies that no WAL segment is missing from the start of recovery onward. If the WAL is outside the
// data directory, a file move also needs free space to carry the segments.
func (s *server) checkWALFiles(ctx context.Context) error {
	if err := s.findPrograms(ctx); err != nil {
		return err
	}
	control, err := s.readControl(ctx)
	if err != nil {
		return err
	}
	if missing := missingSegment(s.path(walDir), control.segment); missing != "" {
		return fmt.Errorf("the server cannot recover without %s: mount its disk, or put the file back",
			filepath.Join(s.path(walDir), missing))
	}
	if !s.hasExternalWAL() {
		return nil
	}
	needed, err := s.neededWAL(control)
	if err != nil {
		return err
	}
	return s.checkSpaceToCarry(needed)
}
