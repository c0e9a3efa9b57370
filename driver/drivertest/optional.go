package drivertest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
)

const (
	standbyPoll = 20 * time.Millisecond
	// falseProofWait is how long Prove may wait for a position that will never arrive.
	falseProofWait = time.Second
)

// errNotImplemented drops a check from the results: an optional feature that is absent is no gap in coverage.
var errNotImplemented = errors.New("not implemented")

var optionalChecks = []check{
	{"the probe succeeds only while the partition is open", "cluster status would miss an outage or report a false one",
		probes},
	{"preflight checks change nothing", "dry runs call them on production data", preflights},
	{"a warm move keeps every acknowledged write", "this is what a warm move does", warmMove},
	{"a proven standby can be promoted after it was stopped", "the destination may crash right after the flip",
		warmMoveInterrupted},
	{"a standby that is behind is not proven", "the new owner would lack acknowledged writes", refusesPosition},
	{"a standby of another history is not proven", "equal positions of different histories hold different data",
		refusesHistory},
}

func probes(t *trial, ctx context.Context) error {
	d, ok := t.Driver.(driver.Prober)
	if !ok {
		return errNotImplemented
	}
	probe := func(ctx context.Context) error {
		return t.do(ctx, func(ctx context.Context) error { return d.Probe(ctx, t.p) })
	}
	if errors.Is(probe(ctx), errors.ErrUnsupported) {
		return errNotImplemented
	}
	if err := inOrder(ctx, t.reopen, probe, t.close); err != nil {
		return err
	}
	if probe(ctx) == nil {
		return errors.Join(errors.New("the probe of a closed partition succeeded"), t.reopen(ctx))
	}
	return t.reopen(ctx)
}

// offer opens the partition and returns its offer.
func (t *trial) offer(ctx context.Context) (offer driver.Offer, err error) {
	d, ok := t.Driver.(driver.Preflighter)
	if !ok {
		return offer, errNotImplemented
	}
	openErr := t.reopen(ctx)
	err = t.do(ctx, func(ctx context.Context) error {
		offer, err = d.Offer(ctx, t.p)
		return err
	})
	if errors.Is(err, errors.ErrUnsupported) {
		return offer, errNotImplemented
	}
	return offer, errors.Join(openErr, err)
}

// destination returns a partition in a new directory. The name differs from the source's, because one driver may serve
// both partitions.
func (t *trial) destination() driver.Partition {
	return driver.Partition{Name: t.Topic + "/2", Directory: filepath.Join(t.Dir, "standby-"+t.newKey())}
}

func preflights(t *trial, ctx context.Context) error {
	offer, err := t.offer(ctx)
	if err != nil {
		return err
	}
	d, ok := t.Destination.(driver.Preflighter)
	if !ok {
		return errNotImplemented
	}
	there := t.destination()
	// Blockers are expected, because the source is using this host's port.
	if err := t.do(ctx, func(ctx context.Context) error {
		_, err := d.Preflight(ctx, there, offer)
		return err
	}); err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	if _, err := os.Lstat(there.Directory); err == nil {
		return fmt.Errorf("the preflight created %s", there.Directory)
	}
	return inOrder(ctx, t.write, t.verifyAcked)
}

// warmTrial is one warm move between two partitions on one host.
type warmTrial struct {
	source, standby     *trial
	driver, destination driver.Replicator
	final               driver.Final
	// inventory is the standby's inventory for the audit, or nil if the driver does not support audits.
	inventory *[]byte
}

// afterCutover replicates the partition under writes, cuts over and calls fn. It always cleans up, and verifies that
// the owning copy, t.p, then serves every acknowledged write.
func (t *trial) afterCutover(ctx context.Context, fn func(*warmTrial) error) error {
	d, ok := t.Driver.(driver.Replicator)
	destination, alsoOK := t.Destination.(driver.Replicator)
	if !ok || !alsoOK {
		return errNotImplemented
	}
	offer, err := t.offer(ctx)
	switch {
	case err != nil:
		return err
	case !offer.Warm && offer.Reason == "":
		return errNotImplemented
	case !offer.Warm:
		return skipped("the driver chose a file move: " + offer.Reason)
	}
	standby := &trial{Subject: t.Subject, p: t.destination(), latency: t.latency}
	standby.Driver = t.Destination
	w := &warmTrial{source: t, standby: standby, driver: d, destination: destination}
	if err := os.Mkdir(w.standby.p.Directory, 0o700); err != nil {
		return err
	}
	if err = w.cutOver(ctx); err == nil {
		err = fn(w)
	}
	return errors.Join(err, inOrder(ctx, w.standby.close, t.reopen, w.stopReplication, w.stopReplication,
		t.verifyAcked, t.write))
}

func (w *warmTrial) cutOver(ctx context.Context) error {
	t := w.source
	if err := t.do(ctx, w.catchUp); err != nil {
		return err
	}
	stop := t.load(ctx)
	defer func() { t.acked = append(t.acked, stop()...) }()
	if err := t.do(ctx, func(ctx context.Context) (err error) {
		// A second attempt must resume the same standby.
		if err := w.catchUp(ctx); err != nil {
			return err
		}
		if err := errors.Join(w.driver.PrepareCutover(ctx, t.p), t.write(ctx)); err != nil {
			return err
		}
		w.final, err = w.driver.Cutover(ctx, t.p)
		return err
	}); err != nil {
		return err
	}
	if w.final.Fallback != "" {
		return fmt.Errorf("the driver offered a warm move, but fell back after stopping writes: %s", w.final.Fallback)
	}
	return inOrder(ctx, t.refusesWrites("frozen"), w.standby.refusesWrites("standby"))
}

func (w *warmTrial) catchUp(ctx context.Context) error {
	source := w.source.p
	spec, err := w.driver.StartReplication(ctx, source)
	if err != nil {
		return err
	}
	position, err := w.driver.Position(ctx, source)
	if err != nil {
		return err
	}
	dial := func(ctx context.Context) (net.Conn, error) { return w.driver.DialSource(ctx, source) }
	for {
		status, err := w.destination.Standby(ctx, w.standby.p, driver.Upstream{Spec: spec, Dial: dial})
		switch {
		case err != nil:
			return err
		case status.Lost != "":
			return fmt.Errorf("the standby was lost: %s", status.Lost)
		case status.Ready && status.Position >= position:
			return nil
		case wait(ctx, standbyPoll) != nil:
			return fmt.Errorf("the standby did not reach position %d: %+v", position, status)
		}
	}
}

func (w *warmTrial) prove(ctx context.Context) error {
	return w.source.do(ctx, func(ctx context.Context) error { return w.destination.Prove(ctx, w.standby.p, w.final) })
}

func (w *warmTrial) takeInventory(ctx context.Context) error {
	d, ok := w.destination.(driver.Auditor)
	if !ok {
		return nil
	}
	return w.source.do(ctx, func(ctx context.Context) error {
		inventory, err := d.Inventory(ctx, w.standby.p)
		if errors.Is(err, errors.ErrUnsupported) {
			return nil
		}
		w.inventory = &inventory
		return err
	})
}

// audit fails if the driver's Audit finds a difference between the source and the standby's inventory. The source must
// be fenced. Without an Auditor, audit does nothing.
func (w *warmTrial) audit(ctx context.Context) error {
	d, ok := w.driver.(driver.Auditor)
	if !ok || w.inventory == nil {
		return nil
	}
	return w.source.do(ctx, func(ctx context.Context) error {
		fenced := driver.Partition{Name: w.source.p.Name, Directory: w.source.p.Directory + fencedSuffix}
		differences, err := d.Audit(ctx, fenced, *w.inventory)
		if err == nil && len(differences) > 0 {
			err = fmt.Errorf("the audit of the move has failed: %s: %s", differences[0].Item, differences[0].Detail)
		}
		return err
	})
}

func (w *warmTrial) stopReplication(ctx context.Context) error {
	return w.source.do(ctx, func(ctx context.Context) error { return w.driver.StopReplication(ctx, w.source.p) })
}

// promote completes the move. The steps in beforeOpen run between the flip and the promotion.
func (w *warmTrial) promote(ctx context.Context, beforeOpen ...func(context.Context) error) error {
	t, standby := w.source, w.standby
	linger := func(ctx context.Context) error { return wait(ctx, frozenFor) }
	err := inOrder(ctx, w.prove, w.takeInventory, standby.refusesWrites("proven"), linger, t.refusesWrites("frozen"))
	if err != nil {
		return err
	}
	if err := t.whileFenced(func() error { return inOrder(ctx, t.close, w.stopReplication, w.audit) }); err != nil {
		return err
	}
	if err := inOrder(ctx, append(beforeOpen, standby.reopen, standby.reopen)...); err != nil {
		return err
	}
	// The copy is restarted under the source's name, which is the one that the clients use.
	t.p.Directory = standby.p.Directory
	return nil
}

func warmMove(t *trial, ctx context.Context) error {
	return t.afterCutover(ctx, func(w *warmTrial) error { return w.promote(ctx) })
}

func warmMoveInterrupted(t *trial, ctx context.Context) error {
	return t.afterCutover(ctx, func(w *warmTrial) error {
		if t.Restart != nil {
			return w.promote(ctx, t.restart, w.standby.refusesWrites("proven"), w.standby.close)
		}
		return w.promote(ctx, w.standby.close)
	})
}

func refusesPosition(t *trial, ctx context.Context) error {
	return t.afterCutover(ctx, func(w *warmTrial) error {
		w.final.Position += 1 << 30
		return w.refusesProof(ctx)
	})
}

func refusesHistory(t *trial, ctx context.Context) error {
	return t.afterCutover(ctx, func(w *warmTrial) error {
		w.final.History = "1" + w.final.History
		return w.refusesProof(ctx)
	})
}

func (w *warmTrial) refusesProof(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, falseProofWait)
	defer cancel()
	if w.prove(ctx) == nil {
		return fmt.Errorf("the driver proved position %d of history %q, which the source never had",
			w.final.Position, w.final.History)
	}
	return nil
}
