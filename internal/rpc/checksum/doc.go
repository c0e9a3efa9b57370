// Package checksum protects a byte stream between two sockets, in both directions. The sender checksums the bytes read
// from one socket, and the receiver writes only verified bytes to the other socket. Every layer in between, such as a
// relay, compression or the network, carries frames:
//
//	kind (1 byte) | payload size (2) | stream checksum (4) | header checksum (4) | payload
//
// Integers are big-endian, and checksums are CRC32C. The stream checksum covers every payload so far, so it also
// reveals a frame that was dropped, repeated or reordered. The header checksum keeps a damaged size from stalling the
// receiver. A last frame without a payload tells the end of a stream from a truncation.
//
// The package does not negotiate, repair or authenticate: a checksum reveals bugs and faulty hardware, not an attacker.
package checksum
