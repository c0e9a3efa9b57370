package cli

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func (a *app) rebalanceCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "rebalance",
		Short: "Pause and resume automatic moves",
		Long: `Pause and resume automatic moves. While paused, the planner starts no moves, including those of drains.
Moves in flight continue, and "cluster move start" still works.

To restrict balancing without stopping drains, set a window or turn balancing off for a topic:

  naradctl-plane cluster settings set rebalance_window="Sat,Sun 01:00-05:00 UTC"
  naradctl-plane topic update orders --balance off`,
	}
	set := func(use, short string, paused bool) *cobra.Command {
		return &cobra.Command{
			Use: use, Short: short, Example: "  naradctl-plane cluster rebalance " + use,
			RunE: func(cmd *cobra.Command, _ []string) error {
				req := &planev1.UpdateSettingsRequest{Settings: &planev1.Settings{RebalancePaused: &paused}}
				return show(cmd.Context(), a, clients.UpdateSettings,
					req, func(w io.Writer, m *planev1.UpdateSettingsResponse) {
						was := m.GetPrevious().GetRebalancePaused()
						switch {
						case was == paused && paused:
							cmdline.Fprintln(w, "rebalancing was already paused")
						case was == paused:
							cmdline.Fprintln(w, "rebalancing was not paused")
						case paused:
							cmdline.Fprintln(w, "rebalancing is paused; moves in flight continue")
						default:
							cmdline.Fprintln(w, "rebalancing resumed")
						}
					})
			},
		}
	}
	cmd.AddCommand(set("pause", "Stop starting automatic moves", true), set("resume", "Resume automatic moves", false),
		&cobra.Command{
			Use: "status", Short: "Show the rebalancing state and move counts",
			Example: "  naradctl-plane cluster rebalance status", RunE: func(cmd *cobra.Command, _ []string) error {
				s, err := call(cmd.Context(), a, clients.GetClusterStatus, &planev1.GetClusterStatusRequest{})
				if err != nil {
					return err
				}
				if s.GetVerdict() == planev1.ClusterVerdict_CLUSTER_VERDICT_NO_LEADER {
					return withCode(codeNoLeader, errors.New("the controllers have no leader"))
				}
				m, err := call(cmd.Context(), a, clients.GetSettings, &planev1.GetSettingsRequest{})
				if err != nil {
					return err
				}
				return a.print(s, func(w io.Writer) {
					state := "on"
					if m.GetSettings().GetRebalancePaused() {
						state = "paused"
					}
					row(w, "rebalancing", state)
					if window := m.GetSettings().GetRebalanceWindow(); window != "" {
						row(w, "window", window)
					}
					row(w, "in flight", fmt.Sprintf("%d (at most %d)",
						s.GetMovesInFlight(), m.GetSettings().GetMaxInFlightMoves()))
					row(w, "waiting", s.GetMovesWaiting())
					if deferred := s.GetMovesDeferred(); deferred > 0 {
						row(w, "deferred",
							fmt.Sprintf("%d (until the window opens and no node is evacuated)", deferred))
					}
					row(w, "blocked", s.GetMovesBlocked())
				})
			},
		})
	return cmd
}
