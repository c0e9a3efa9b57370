// Package interfaces lists the host's IP addresses. Unlike package net, this package avoids netlink, because the
// agent's systemd unit forbids that address family.
package interfaces
