// Package cluster defines the domain types that all other packages share: identifiers, replicated records (node,
// topic, assignment, outcome), runtime settings, placement rules, audit events and domain errors.
//
// It contains only values and their validation: no I/O, clock, randomness or protobuf. Copies of a value are
// independent unless its documentation states otherwise. No type is safe for concurrent mutation.
package cluster
