// Package daemon assembles and runs the controller and the agent: listeners, telemetry, systemd notification,
// startup and shutdown order. It does not parse flags and contains no cluster logic.
//
// Run sets up the process and calls a Main: Controller, Agent or Dev. Start reading at openController and openAgent.
package daemon
