// Package consensustest is the conformance suite for consensus.Backend. It tests only the public contract. A backend's
// tests call Run with a Factory.
//
// Machine is a small state machine that records every applied command and rejects gaps. Disk holds the state that
// survives a crash. Network lets a Factory partition members.
package consensustest
