package engine

import (
	"context"
	"errors"
	"net/http"
)

// Network describes a network, or one to create.
type Network struct {
	Name, Driver                     string
	Internal, Attachable, EnableIPv6 bool
	IPAM                             struct {
		Driver string   `json:",omitempty"`
		Config []Subnet `json:",omitempty"`
	}
	Options, Labels map[string]string `json:",omitempty"`
}

// Subnet is a range of a network's addresses.
type Subnet struct {
	Subnet, IPRange, Gateway string `json:",omitempty"`
}

// Attachments lists the networks of a container by their names.
type Attachments struct {
	Networks map[string]Endpoint
}

// Endpoint is a container's interface in a network.
type Endpoint struct {
	// IPAMConfig has the addresses that were requested for it. Podman does not report them.
	IPAMConfig                   struct{ IPv4Address, IPv6Address string }
	IPAddress, GlobalIPv6Address string
	// Aliases include those that Compose and the engine add. Only an inspection reports them.
	Aliases []string
}

// Network describes the network with a name.
func (c *Client) Network(ctx context.Context, name string) (Network, error) {
	return get[Network](ctx, c, "/networks/"+name)
}

// CreateNetwork creates a network.
func (c *Client) CreateNetwork(ctx context.Context, n Network) error {
	_, err := call[struct{}](ctx, c, http.MethodPost, "/networks/create", nil, n)
	return err
}

// RemoveNetwork removes an unused network if it exists.
func (c *Client) RemoveNetwork(ctx context.Context, name string) error {
	if err := c.do(ctx, http.MethodDelete, "/networks/"+name, nil); !errors.Is(err, ErrNotFound) {
		return err
	}
	return nil
}
