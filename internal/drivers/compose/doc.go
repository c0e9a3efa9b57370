// Package compose drives a Compose project on Docker or Podman. The project's directory is the partition, so its files
// and all of its bind mounts move together, as files.
//
// The driver reads the project through "docker compose config" and the engine's API, and lets Compose create and start
// the containers. The driver never builds an image, edits the user's files or deletes a volume.
//
// # Rules
//
//   - I1: an engine restarts containers without the agent. Close therefore removes the containers before the agent
//     fences the directory, and only Start creates containers.
//   - Only the containers' labels show how the project was started. The driver therefore records that information in
//     the directory before removing the containers (see state).
//   - Offer, CheckRestart and Convert refuse to stop containers that the files would not recreate (see drift.go).
//   - I2: Offer blocks a move while any container can write outside the directory. Convert brings volumes inside.
//   - Start, Close and Convert exclude each other, also across processes, by a lock on the directory.
package compose
