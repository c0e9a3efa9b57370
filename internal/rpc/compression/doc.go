// Package compression compresses the data of moves while the network is the bottleneck. [Transport] and [Handler] are
// the client and server ends, and the calling code sees only the original bytes.
//
// Only the receiver can tell a slow network from its own slow disk, and only the sender knows what compression costs.
// The receiver therefore measures and reports the network's delivery rate (meter), and the sender compresses as hard as
// possible without leaving the network idle (governor). Without a report the sender does not compress.
//
// A request offers compression with a header, which an older sender ignores. A newer sender repeats the header in its
// response, and sends the body as frames that are compressed independently:
//
//	codec (1 byte) | original size (4) | payload size (4) | idle microseconds (4) | payload
//
// Integers are big-endian. The idle time is how long the sender had nothing to send before this frame.
package compression
