// Package config loads and validates the daemons' startup configuration. It does not hold runtime settings; those
// are cluster.Settings, in the replicated state.
//
//   - Precedence is: flag, environment variable NARADPLANE_<KEY> with underscores for dots, file, default.
//   - A value is parsed identically from every source and file encoding. Ambiguous input, such as 1,5GiB, a
//     duplicate key or 012 as a name, is rejected with a suggestion.
//   - Unknown keys and unknown variables with the prefix are rejected.
//   - Load returns all errors together, each with its key, value and location.
//   - A non-loopback listener requires TLS or insecure: true. A wildcard listener requires an advertised address.
//   - The configuration is not reloaded.
//
// WriteSample generates deploy/naradctl-plane.yaml from the structs in config.go, and a test keeps it current.
package config
