// Package access lets requests in, or says why not. What each call needs stands beside its declaration in proto/, who may do what in the cluster's
// state.
//
// Who asks is known by a certificate or by a token. A daemon is whoever has a certificate that names the host of one: controllers may do
// everything, agents what agents do, and where a call names a node, for a node at their own host alone.
//
// As long as the cluster does not enforce access, everybody with a certificate is let in, and without TLS everybody.
package access
