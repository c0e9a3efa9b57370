// Package network keeps copies from filling the queues of a link, in which every other packet would have to wait.
// Network delay is the second signal of pacing: a pacing.Job decides whether a copy may be slowed down at all.
//
// The source of a copy samples the kernel's TCP statistics, and sets a rate limit on its sockets. The kernel enforces
// the limit, because a handler returns while megabytes are still in the socket's buffer. The package needs no
// privileges and no help from the destination. On other systems than Linux it does nothing.
//
//   - round.go turns samples into measurements, and law.go turns measurements into a limit. Both are pure.
//   - path.go samples the sockets to one peer, and divides the limit among them.
//   - governor.go connects an HTTP server's requests to the paths.
package network
