// Package failover asks whichever controller of a cluster answers. Programs do so by the package client, agents by nodeagent.
//
//   - Pool orders the controllers: the leader first, once an answer has named it, and those that are silent last.
//   - Party repeats a call at one address after the other until there is an answer. What may have been applied is not reported as
//     refused (invariant I8).
//   - Watch makes one endless sequence of revisions of the streams of all controllers. It leaves out none and repeats none.
//
// It does not know what is called, and it decides nothing by an error's text.
//
// Files: conns.go (connections), pool.go, call.go, watch.go, errors.go.
package failover
