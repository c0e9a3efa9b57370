package cluster

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Role is what somebody may do with the cluster. Each may what those before it may.
type Role uint8

// The roles. They are persisted.
const (
	RoleNone Role = iota // of a client of topics alone
	RoleViewer
	RoleOperator
	RoleAdmin
)

// String returns the role's name; empty for none.
func (r Role) String() string {
	return [...]string{"", "viewer", "operator", "admin"}[min(r, RoleAdmin)]
}

// Grant is what a name may do. The name stands in a client's certificate, unless there is a token.
type Grant struct {
	Name string
	Role Role
	// Produce and Consume are topics; "*" at the end of one stands for any.
	Produce, Consume []string
	// Expires is zero for never.
	Expires time.Time
	// TokenHash is the SHA-256 of a token.
	TokenHash string
	// Host makes the grant an admission: the daemon in Name may join with a certificate that names this host.
	Host string
}

// Access is who may do what.
type Access struct {
	// Enforced is false as long as whoever has a certificate may do everything.
	Enforced bool
	Version  Revision
	Grants   []Grant // by name
	// ExactHosts requires a daemon's certificate to name its host without a wildcard, except at WildcardHosts (sorted).
	ExactHosts    bool
	WildcardHosts []string
}

// MaxGrants bounds the grants of a cluster, MaxGrantTopics the topics of each.
const (
	MaxGrants      = 1000
	MaxGrantTopics = 100
)

var grantName = regexp.MustCompile(`^[^\s/\x00-\x1f]{1,200}$`)

// Validate returns a ReasonInvalid error when the grant is not legal.
func (g Grant) Validate() error {
	if !grantName.MatchString(g.Name) {
		return Invalid("name", "%q must have 1 to 200 characters, without spaces or '/'", g.Name)
	}
	if g.Host != "" {
		return g.validateAdmission()
	}
	if g.Role > RoleAdmin {
		return Invalid("role", "must be viewer, operator or admin")
	}
	if g.Role == RoleNone && len(g.Produce)+len(g.Consume) == 0 {
		return Invalid("role", "the grant for %s is empty: set a role or topics", g.Name)
	}
	for i, topics := range [][]string{g.Produce, g.Consume} {
		field := []string{"produce", "consume"}[i] // in order: the same words on all replicas
		if len(topics) > MaxGrantTopics {
			return Invalid(field, "%d topics; at most %d, and one may end with *", len(topics), MaxGrantTopics)
		}
		for _, t := range topics {
			if name := strings.TrimSuffix(t, "*"); name != "" && ValidateTopicName(name) != nil || t == "" {
				return Invalid(field, "%q must be a topic name, or a prefix followed by *", t)
			}
		}
	}
	return nil
}

// Name prefixes of admissions.
const (
	NodeAdmission       = "node:"
	ControllerAdmission = "controller:"
)

var dnsName = regexp.MustCompile(`^[\w-]{1,63}(\.[\w-]{1,63})*\.?$`)

// ValidateHost returns a ReasonInvalid error unless host is one DNS name or IP address.
func ValidateHost(host string) error {
	if _, err := netip.ParseAddr(host); len(host) > 253 || err != nil && !dnsName.MatchString(host) {
		return Invalid("host", "%q must be a DNS name or an IP address, without a port or wildcard", host)
	}
	return nil
}

func (g Grant) validateAdmission() error {
	if g.Role != RoleNone || len(g.Produce)+len(g.Consume) > 0 || g.TokenHash != "" {
		return Invalid("host", "cannot be combined with a role, topics or a token")
	}
	if err := ValidateHost(g.Host); err != nil {
		return err
	}
	if id, ok := strings.CutPrefix(g.Name, NodeAdmission); ok {
		return ValidateNodeID(NodeID(id))
	}
	if name, ok := strings.CutPrefix(g.Name, ControllerAdmission); ok {
		return ValidateControllerName(ControllerName(name))
	}
	return Invalid("name", "must be node:ID or controller:NAME when host is set")
}

// Lives says whether the grant has not ended.
func (g Grant) Lives(now time.Time) bool { return g.Expires.IsZero() || now.Before(g.Expires) }

// Reads and Writes say whether the grant is for a topic. An administrator's is for all.
func (g Grant) Reads(topic string) bool { return g.Role == RoleAdmin || covers(g.Consume, topic) }

// Writes is documented at Reads.
func (g Grant) Writes(topic string) bool { return g.Role == RoleAdmin || covers(g.Produce, topic) }

func covers(patterns []string, topic string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool {
		prefix, any := strings.CutSuffix(p, "*")
		return p == topic || any && strings.HasPrefix(topic, prefix)
	})
}

// Grant returns what a name may do; false when nothing is said of it.
func (a Access) Grant(name string) (Grant, bool) {
	i, ok := slices.BinarySearchFunc(a.Grants, name, func(g Grant, name string) int {
		return strings.Compare(g.Name, name)
	})
	if !ok {
		return Grant{}, false
	}
	return a.Grants[i], true
}

// With returns the list with another grant for a name, Without with none.
func (a Access) With(g Grant) Access {
	a = a.Without(g.Name)
	i, _ := slices.BinarySearchFunc(a.Grants, g.Name, func(x Grant, name string) int {
		return strings.Compare(x.Name, name)
	})
	a.Grants = slices.Insert(a.Grants, i, g)
	return a
}

// Without is documented at With.
func (a Access) Without(name string) Access {
	a.Grants = slices.DeleteFunc(slices.Clone(a.Grants), func(g Grant) bool { return g.Name == name })
	return a
}
