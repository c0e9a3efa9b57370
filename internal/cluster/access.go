package cluster

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Role is a level of access to the cluster. Each role includes the permissions of the lower ones.
type Role uint8

// The roles. Their values are persisted.
const (
	RoleNone Role = iota // topic access only
	RoleViewer
	RoleOperator
	RoleAdmin
)

// String returns the role's name, or "" for RoleNone.
func (r Role) String() string {
	return [...]string{"", "viewer", "operator", "admin"}[min(r, RoleAdmin)]
}

// Grant holds the permissions of one name. The caller proves the name with a token if the grant has one, and with its
// client certificate otherwise.
type Grant struct {
	Name string
	Role Role
	// Produce and Consume list topic names. A trailing "*" makes a name a prefix pattern.
	Produce, Consume []string
	// Expires is zero if the grant never expires.
	Expires time.Time
	// TokenHash is the SHA-256 of a token.
	TokenHash string
	// Host makes the grant an admission: the daemon in Name may join with a certificate that names this host.
	Host string
}

// Access is the cluster's access control list.
type Access struct {
	// Enforced enables access control. Without it, any caller with a valid certificate may do everything.
	Enforced bool
	Version  Revision
	Grants   []Grant // sorted by name
	// ExactHosts requires a daemon's certificate to name its host without a wildcard, except at WildcardHosts (sorted).
	ExactHosts    bool
	WildcardHosts []string
}

// MaxGrants limits the grants of a cluster. MaxGrantTopics limits each topic list of a grant.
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
		field := []string{"produce", "consume"}[i] // fixed order, so that all replicas return the same error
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

// Lives reports whether the grant has not expired at now.
func (g Grant) Lives(now time.Time) bool { return g.Expires.IsZero() || now.Before(g.Expires) }

// Reads reports whether the grant allows consuming from a topic. Administrators may consume from all.
func (g Grant) Reads(topic string) bool { return g.Role == RoleAdmin || covers(g.Consume, topic) }

// Writes reports whether the grant allows producing to a topic. Administrators may produce to all.
func (g Grant) Writes(topic string) bool { return g.Role == RoleAdmin || covers(g.Produce, topic) }

func covers(patterns []string, topic string) bool {
	return slices.ContainsFunc(patterns, func(p string) bool {
		prefix, any := strings.CutSuffix(p, "*")
		return p == topic || any && strings.HasPrefix(topic, prefix)
	})
}

// Grant returns the grant of a name, or false if there is none.
func (a Access) Grant(name string) (Grant, bool) {
	i, ok := slices.BinarySearchFunc(a.Grants, name, func(g Grant, name string) int {
		return strings.Compare(g.Name, name)
	})
	if !ok {
		return Grant{}, false
	}
	return a.Grants[i], true
}

// With returns a copy of the list in which g replaces any grant of the same name.
func (a Access) With(g Grant) Access {
	a = a.Without(g.Name)
	i, _ := slices.BinarySearchFunc(a.Grants, g.Name, func(x Grant, name string) int {
		return strings.Compare(x.Name, name)
	})
	a.Grants = slices.Insert(a.Grants, i, g)
	return a
}

// Without returns a copy of the list without the named grant.
func (a Access) Without(name string) Access {
	a.Grants = slices.DeleteFunc(slices.Clone(a.Grants), func(g Grant) bool { return g.Name == name })
	return a
}
