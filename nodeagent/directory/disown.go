package directory

import "github.com/naradctl/naradctl-plane/transfer/store"

// disownReadopted forgets the quarantined copies whose files have since been adopted by a newer copy. Otherwise a live
// directory would be listed as a leftover, and could be discarded.
func (s *Store) disownReadopted() error {
	for _, sl := range s.allSlots() {
		for where, c := range sl.snapshot() {
			dir, r := s.root.dir(sl.p, where), c.record
			if where.place != store.Quarantined || !r.Released && !s.adoptedAgain(r, r.files(dir)) {
				continue
			}
			if !r.Released {
				r.Released = true
				if err := r.write(dir); err != nil {
					return err
				}
			}
			sl.drop(where)
		}
	}
	return nil
}

// adoptedAs returns the partition's name if its data existed before the cluster did, and "" otherwise.
func (r record) adoptedAs() string {
	if r.Pending == nil && (r.Adopted != "" || r.TopicAdopted) {
		return r.Name
	}
	return ""
}
