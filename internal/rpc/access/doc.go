// Package access authenticates and authorizes every request that a daemon serves. The permission that an RPC
// requires is declared next to it in proto/; grants are part of the replicated state.
//
// An identity decision uses only these inputs:
//
//   - The bearer token, if present. The caller then has that token's grant and nothing else.
//   - Otherwise the verified client certificate. The common name selects a grant. The caller counts as a controller or
//     an agent if a subject alternative name matches the host of a member, or of a daemon that an admin admitted.
//   - The client certificate in a forwarded request, which is trusted only if a controller forwarded it.
//
// Until access control is enforced, every authenticated caller has full access. Without TLS, every caller has full
// access.
//
// Guard.Wrap checks a request on arrival. Interceptor performs the checks that depend on the message, and keeps
// checking while the call is open, so that revocation and expiry end the call. Certificate chains are verified by the
// TLS listener, not here.
package access
