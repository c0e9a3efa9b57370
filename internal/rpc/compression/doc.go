// Package compression compresses the data of moves while the network is their bottleneck. [Transport] and [Handler]
// are its two ends, and the code between them sees only the original bytes.
//
// Only the receiver can tell a slow network from its own slow disk, and only the sender knows what compression costs.
// So the receiver measures the rate at which the network delivers (meter) and reports it, and the sender compresses as
// hard as it can without leaving the network idle (governor). Without a report it does not compress.
//
// A request offers compression with a header. An older sender ignores it. A newer one repeats the header in its
// response, and sends the body as frames that are compressed independently:
//
//	codec (1 byte) | original size (4) | payload size (4) | idle microseconds (4) | payload
//
// Integers are big-endian. The idle time is how long the sender had nothing to send before this frame.
package compression
