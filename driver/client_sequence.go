package driver

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"sync"
	"time"

	"connectrpc.com/connect/v2"

	storev1 "github.com/naradctl/naradctl-plane/proto/naradstore/v1"
)

// A sequence number consists of a generation, which counts the agent's starts, and a count of that start's calls. An
// agent whose disk was wiped or rolled back has lost its generation, so a driver that has kept running rejects the
// agent's calls as late. The contract does not distinguish that refusal from other errors, and clocks can be wrong.
// However, Close must succeed in every state, so the client can use Close to search for an acceptable generation.
const (
	generationShift = 32
	// maxGeneration leaves a billion starts before a sequence number overflows a driver's signed integer.
	maxGeneration = 1 << 30
	// searchPause limits the searches, of about 90 calls each, with a driver that refuses everything.
	searchPause = 10 * time.Second
)

// sequenceSearch is the state of Client.RecoverSequence.
type sequenceSearch struct {
	save func(after uint64) error
	// accepted holds the names of the partitions for which the driver has accepted a number of this client.
	accepted sync.Map

	mu       sync.Mutex // orders the calls of save, and guards failedAt
	failedAt time.Time
}

// RecoverSequence is for a caller that may have lost the number to pass to Dial. If the driver refuses this client's
// first calls for a partition, the client closes that partition with growing sequence numbers until one is accepted,
// and continues from there. The function save must durably record that the numbers now start above after.
// Call RecoverSequence before any other method.
func (c *Client) RecoverSequence(save func(after uint64) error) { c.search.save = save }

// numbered makes a call with the next sequence number.
func (c *Client) numbered(p Partition, call func(sequence uint64) error) error {
	err := call(c.sequence.Add(1))
	if err == nil && c.search.save != nil {
		c.search.accepted.Store(p.Name, true)
	}
	return err
}

// recovering is numbered for a call after whose failure the partition may be closed. The call is repeated if the
// driver has rejected its number.
func (c *Client) recovering(ctx context.Context, p Partition, call func(sequence uint64) error) error {
	generation := c.generation()
	err := c.numbered(p, call)
	if _, accepted := c.search.accepted.Load(p.Name); accepted || c.search.save == nil || !isRefusal(err) {
		return err
	}
	if err := c.findGeneration(ctx, p); err != nil {
		return fmt.Errorf("record the driver's sequence number: %w", err)
	}
	// Within one generation, the count of calls may just have caught up with the driver's.
	_, closed := c.search.accepted.Load(p.Name)
	if c.generation() == generation && !(closed && sameRefusal(err, c.closeWith(ctx, p, 1))) {
		return err
	}
	return c.numbered(p, call)
}

func (c *Client) generation() uint64 { return c.sequence.Load() >> generationShift }

// isRefusal reports whether the driver has answered a call with an error. A call without an answer may still run.
func isRefusal(err error) bool {
	e, ok := errors.AsType[*connect.Error](err)
	return ok && e.IsRemote()
}

// numberedWord matches the parts of an error that vary between calls, such as sequence numbers, times and IDs.
var numberedWord = regexp.MustCompile(`\S*\d\S*`)

// sameRefusal reports whether the driver has refused two calls in the same words.
func sameRefusal(a, b error) bool {
	words := func(err error) string { return numberedWord.ReplaceAllString(err.Error(), "") }
	return isRefusal(a) && isRefusal(b) && words(a) == words(b)
}

// findGeneration closes a partition, and raises the generation if the driver requires that. If the driver refuses every
// generation, the generation stays, so that an unrelated fault does not exhaust the numbers.
func (c *Client) findGeneration(ctx context.Context, p Partition) error {
	closeWith := func(sequence uint64) error { return c.closeWith(ctx, p, sequence) }
	c.search.mu.Lock()
	paused := time.Since(c.search.failedAt) < searchPause
	c.search.mu.Unlock()
	generation := c.generation()
	if paused {
		return nil
	}
	// The lowest number is certainly late, so its refusal shows how this driver words that error.
	late := c.numbered(p, closeWith)
	if !isRefusal(late) || !sameRefusal(late, closeWith(1)) {
		return nil
	}
	for generation < maxGeneration {
		generation = min(generation+generation/4+1, maxGeneration)
		// An unanswered Close raises the generation too, because it must not overtake a later Open.
		if !sameRefusal(late, closeWith(generation<<generationShift)) {
			return c.raiseGeneration(generation)
		}
	}
	c.search.mu.Lock()
	defer c.search.mu.Unlock()
	c.search.failedAt = time.Now()
	return nil
}

func (c *Client) closeWith(ctx context.Context, p Partition, sequence uint64) error {
	_, err := c.service.Close(ctx, &storev1.CloseRequest{Partition: p.Name, Directory: p.Directory, Sequence: sequence})
	return err
}

func (c *Client) raiseGeneration(generation uint64) error {
	c.search.mu.Lock()
	defer c.search.mu.Unlock()
	if generation <= c.generation() {
		return nil
	}
	c.sequence.Store(generation << generationShift)
	return c.search.save(generation << generationShift)
}

// hasFiles reports whether dir is a directory with at least one entry.
func hasFiles(dir string) bool {
	f, err := os.Open(dir)
	if err != nil {
		return false
	}
	defer f.Close()
	names, _ := f.Readdirnames(1)
	return len(names) > 0
}
