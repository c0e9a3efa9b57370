// Package feature names every behavior that depends on a feature level. There are two scales, with a type each, so that
// a check against the wrong scale does not compile: Cluster for the replicated state, and Agent for a single agent.
//
// The value of a released constant never changes, because replicas of different releases must apply a command alike.
// docs/internals/mixed-versions.md describes the behavior below each level, and test/arch compares that page with the
// constants.
//
// The package does not know the current level of a cluster or an agent. Nor does it list the levels of replicated
// fields, which are declared with (since) in proto/ and read by fsm.LevelOf.
package feature
