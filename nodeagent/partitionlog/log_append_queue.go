package partitionlog

import (
	"sync"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// appendQueue holds the appends that wait for the write lock, and the conditions that refuse new ones. One lock guards
// both, so no append is queued after a freeze, a close or damage.
type appendQueue struct {
	sync.Mutex
	reqs   []*appendReq
	bytes  int
	frozen *store.FreezeToken
	closed bool
	damage *cluster.Error
	// filling means that a fill is incomplete, so only AppendFill may append.
	filling bool
}

// withdraw removes req from the queue. It returns false if another goroutine has already taken it.
func (q *appendQueue) withdraw(req *appendReq) bool {
	q.Lock()
	defer q.Unlock()
	for i, r := range q.reqs {
		if r == req {
			q.reqs = append(q.reqs[:i:i], q.reqs[i+1:]...)
			q.bytes -= req.bytes
			return true
		}
	}
	return false
}

// take removes the next batch from the queue. The batch is empty if a freeze, a close or another writer emptied the
// queue first.
func (q *appendQueue) take() (batch []*appendReq, bytes int) {
	q.Lock()
	defer q.Unlock()
	n := 0
	for n < len(q.reqs) && (n == 0 || bytes+q.reqs[n].bytes <= maxBatchBytes) {
		bytes += q.reqs[n].bytes
		n++
	}
	batch = q.reqs[:n:n]
	q.reqs = q.reqs[n:]
	if len(q.reqs) == 0 {
		q.reqs = nil
	}
	q.bytes -= bytes
	return batch, bytes
}

// drainLocked empties the queue. The caller must finish the returned requests.
func (q *appendQueue) drainLocked() []*appendReq {
	reqs := q.reqs
	q.reqs, q.bytes = nil, 0
	return reqs
}
