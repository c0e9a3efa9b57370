package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/feature"
	"github.com/naradctl/naradctl-plane/internal/settingtext"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// limitFlag is a duration flag that stays nil unless it is given. "forever" and "unlimited" mean zero.
type limitFlag struct{ value **durationpb.Duration }

func (limitFlag) Type() string     { return "duration" }
func (f limitFlag) String() string { return duration(*f.value) }

var _ config.KeywordValue = limitFlag{}

// Keywords tells config.NormalizeFlag that this flag takes more than durations.
func (limitFlag) Keywords() []string { return []string{"forever", settingtext.Unlimited} }

func (f limitFlag) Set(text string) error {
	if config.IsKeyword(text, f.Keywords()...) {
		text = "0"
	}
	d, err := config.ParseDuration(text)
	*f.value = durationpb.New(d)
	return err
}

// switchFlag is an on|off flag that stays nil unless it is given.
type switchFlag struct{ value **bool }

func (switchFlag) Type() string { return "on|off" }

func (f switchFlag) String() string {
	if *f.value == nil {
		return ""
	}
	return fmt.Sprint(**f.value)
}

func (f switchFlag) Set(text string) error {
	on, err := config.ParseBool(text)
	*f.value = &on
	return err
}

// unloggedFlag sets whether unlogged tables may arrive empty.
type unloggedFlag struct{ empty **bool }

func (unloggedFlag) Type() string { return "keep|empty" }

func (unloggedFlag) String() string { return "" }

func (f unloggedFlag) Set(text string) error {
	empty := config.IsKeyword(text, "empty")
	if !empty && !config.IsKeyword(text, "keep") {
		return errors.New("must be keep or empty")
	}
	*f.empty = &empty
	return nil
}

// ruleFlags are the placement flags of topic create, topic update and store adopt.
type ruleFlags struct {
	require  []string
	balance  *bool
	maxPause *durationpb.Duration
}

func (r *ruleFlags) register(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringArrayVar(&r.require, "require", nil,
		"node label `constraints`, such as disk=nvme,zone!=a; repeatable; \"none\" allows every node")
	f.Var(switchFlag{&r.balance}, "balance",
		"with off, only drains and manual moves relocate the topic; postgresql and redis stores start with off")
	f.Var(limitFlag{&r.maxPause}, "max-pause", "block moves whose expected downtime exceeds this; 0 is unlimited")
}

func (r *ruleFlags) given() bool { return r.require != nil || r.balance != nil || r.maxPause != nil }

func (r *ruleFlags) constraints() string {
	if len(r.require) == 1 && config.IsKeyword(r.require[0], "none") {
		return ""
	}
	return strings.Join(r.require, ",")
}

// checkPlacementSupport fails if needed is set and a controller is too old for placement rules. An old leader would
// silently ignore the new request fields.
func (a *app) checkPlacementSupport(ctx context.Context, needed bool) error {
	if !needed {
		return nil
	}
	return a.checkLevel(ctx, feature.PlacementRules, "placement rules or topic updates")
}

// checkLevel fails if a controller is too old for a behavior. what names the behavior in the error.
func (a *app) checkLevel(ctx context.Context, need feature.Cluster, what string) error {
	m, err := call(ctx, a, clients.GetUpgrade, &planev1.GetUpgradeRequest{})
	if cluster.ReasonOf(err) == cluster.ReasonForbidden {
		return nil // the command itself is refused too, and names the role that it needs
	}
	if err != nil {
		return err
	}
	for _, c := range m.GetControllers() {
		if feature.Cluster(m.GetLevel()) < need && c.GetError() == "" && feature.Cluster(c.GetLevel()) < need {
			err = errors.Join(err, cluster.Blocked("",
				"upgrade %s first: its version does not support %s", c.GetName(), what))
		}
	}
	return err
}
