// Package rest builds the HTTP handler that controllers and agents share: Connect, gRPC and gRPC-Web, REST under /v1/
// for annotated methods, reflection, gRPC health checks and an OpenAPI document of those routes. BrowserGuard protects
// it from cross-site requests.
//
// The package implements no API methods: a REST request's body, path and query are decoded into the RPC's request
// message, in that order, and the RPC is called in-process. Every REST error is a google.rpc.Status in JSON, whether it
// comes from the service, decoding or routing. A refusal has one naradplane.v1.ErrorDetail.
//
//   - Malformed JSON and unknown fields are refused as INVALID, so a misspelled option is never ignored. So are an
//     unreadable query, and a field that the body, path and query set to different values.
//   - An oversized body is refused as LIMIT with status 413, before it is read if its length is known.
//   - An error with a retry delay also sets the Retry-After header.
//   - A streaming RPC answers with one JSON object per line. An error after the first line becomes a last line of the
//     form {"error": Status}.
//
// Everything in the package is safe for concurrent use.
package rest
