// Package access authenticates and authorizes every request that a daemon serves. The permission that an RPC
// requires is declared next to it in proto/; grants are part of the replicated state.
//
// An identity decision uses only these inputs:
//
//   - The bearer token, if there is one. The caller then has that token's grant and nothing else.
//   - Otherwise the verified client certificate. Its common name selects a grant. Its subject alternative names
//     make it a controller or an agent if they name the host of a member, or of a daemon that an admin admitted.
//   - The client certificate in a forwarded request, which is trusted only if a controller forwarded it.
//
// Until access control is enforced, every authenticated caller has full access. Without TLS, every caller has.
//
// Guard.Wrap checks a request when it arrives. Interceptor checks what depends on the message, and keeps
// checking while the call is open, so that revocation and expiry end it. Certificate chains are verified by the TLS
// listener, not here.
package access
