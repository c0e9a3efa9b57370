package config

import "testing"

// Incompatible backend keys are rejected with a remedy, and the example in docs/etcd.md is valid.
func TestBackend(t *testing.T) {
	wants(t, "deploy/etcd/controller.yaml",
		loaded(t, Sources{File: "../../deploy/etcd/controller.yaml"}).ValidateController(), "")
	on := func(edit func(*Controller)) Config {
		c := DefaultConfig()
		c.Controller.Name, c.Agent.NodeID = "ctl-1", "node-1"
		c.Controller.Backend, c.Controller.Etcd.Endpoints = BackendEtcd, []string{"http://127.0.0.1:2379"}
		edit(&c.Controller)
		return c
	}
	for want, edit := range map[string]func(*Controller){
		"":                                func(*Controller) {},
		"must be raft or etcd":            func(c *Controller) { c.Backend = "zookeeper" },
		"set it to etcd, or remove":       func(c *Controller) { c.Backend = BackendRaft },
		"controller.peers: must be empty": func(c *Controller) { c.Peers = []string{"ctl-1=127.0.0.1:7400"} },
		"controller.join: must be empty":  func(c *Controller) { c.Join = []string{"127.0.0.1:7401"} },
		"must name etcd's members":        func(c *Controller) { c.Etcd.Endpoints = nil },
		"write https://10.0.0.1:2379":     func(c *Controller) { c.Etcd.Endpoints = []string{"10.0.0.1:2379"} },
		"has no port": func(c *Controller) {
			c.Etcd.Endpoints = []string{"https://10.0.0.1"}
		},
		"must end after the port": func(c *Controller) {
			c.Etcd.Endpoints = []string{"https://10.0.0.1:2379/plane"}
		},
		"is reached without TLS": func(c *Controller) {
			c.Etcd.Endpoints = []string{"http://10.0.0.1:2379"}
		},
		"must all be https, or all": func(c *Controller) {
			c.Etcd.Endpoints = append(c.Etcd.Endpoints, "https://127.0.0.1:1")
		},
		"must be https when":                     func(c *Controller) { c.Etcd.CA = "ca.pem" },
		"together with controller.etcd.key":      func(c *Controller) { c.Etcd.Cert = "cert.pem" },
		"together with controller.etcd.password": func(c *Controller) { c.Etcd.User = "plane" },
		"starts with /":                          func(c *Controller) { c.Etcd.Prefix = "plane" },
	} {
		wants(t, "edited", on(edit).ValidateController(), want)
	}
}
