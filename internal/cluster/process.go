package cluster

import (
	"crypto/sha256"
	"encoding/hex"
)

// Process identifies a running agent. A cloned host has the same node ID, store ID and incarnation as its original, so
// only the nonce tells the two agents apart. The zero value is an agent that does not claim a node, or an older agent.
type Process struct {
	// Directory is the DirectoryDigest of the agent's data directory.
	Directory string `json:"directory"`
	// Nonce is chosen randomly at each start.
	Nonce string `json:"nonce"`
	// Boot is equal for the processes of one running host. It is empty if the system has no boot IDs.
	Boot string `json:"boot"`
}

// DirectoryDigest identifies a data directory within a cluster. Any caller of an agent may see the digest, whereas
// knowing the store ID permits reporting a conflict.
func DirectoryDigest(id ClusterID, store StoreID) string {
	sum := sha256.Sum256([]byte(string(id) + "/" + string(store)))
	return hex.EncodeToString(sum[:])
}

// The values of Error.Field with which a process is refused because another process holds its node.
const (
	// FieldProcess is permanent with ReasonForeignStore. With ReasonBlocked, it lasts as long as the holder's lease.
	// With ReasonStaleIncarnation, it means that another process has registered since the sender of a heartbeat.
	FieldProcess = "process"
	// FieldLocalProcess is like FieldProcess, for a holder that may be on the same host.
	FieldLocalProcess = "local_process"
)

// CheckClaim refuses a process if a different process, with a copy of the same data directory, has answered at the
// node's address.
func CheckClaim(claimant, answered Process, node NodeID, address string) *Error {
	if answered.Nonce == "" || answered.Nonce == claimant.Nonce || answered.Directory != claimant.Directory {
		return nil
	}
	err := Errorf(ReasonForeignStore, "another agent with a copy of this data directory holds node %s at %s",
		node, address)
	err.Field = FieldProcess
	if answered.Boot == claimant.Boot {
		err.Field = FieldLocalProcess
	}
	return err
}
