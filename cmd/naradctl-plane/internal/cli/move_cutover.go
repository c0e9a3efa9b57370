package cli

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/feature"
	"github.com/naradctl/naradctl-plane/internal/reporttext"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// cutoverFlag is an auto|manual flag that stays unspecified unless it is given.
type cutoverFlag struct{ value *planev1.Cutover }

func (cutoverFlag) Type() string { return "auto|manual" }

func (f cutoverFlag) String() string {
	if *f.value == planev1.Cutover_CUTOVER_UNSPECIFIED {
		return ""
	}
	return enumWord(*f.value, "CUTOVER_")
}

func (f cutoverFlag) Set(text string) error {
	switch {
	case config.IsKeyword(text, "auto"):
		*f.value = planev1.Cutover_CUTOVER_AUTO
	case config.IsKeyword(text, "manual"):
		*f.value = planev1.Cutover_CUTOVER_MANUAL
	default:
		return errors.New("must be auto or manual")
	}
	return nil
}

// checkCutoverSupport fails if a manual cutover is requested and a controller is too old for it. An old leader would
// ignore the request field, and let the move freeze.
func (a *app) checkCutoverSupport(ctx context.Context, c planev1.Cutover) error {
	if c != planev1.Cutover_CUTOVER_MANUAL {
		return nil
	}
	return a.checkLevel(ctx, feature.ManualCutover, "a manual cutover")
}

func (a *app) moveCutoverCommand() *cobra.Command {
	var id uint64
	var wait bool
	cmd := &cobra.Command{
		Use:        "cutover TOPIC/INDEX",
		SuggestFor: []string{"complete", "finish", "switchover"},
		Short:      "Complete a move that waits for its cutover",
		Long: `Complete a move with a manual cutover. The destination catches up once more, and the partition is frozen
and flipped. Wait until "cluster moves" shows the move as ready. Otherwise the move cuts over as soon as
it has caught up, however long that takes.

The request is replicated, and stays in effect until this move ends. If the move is replaced by one to
another node, that move waits for a cutover again.

--wait shows progress until the destination serves the partition, and then the measured downtime. It exits
with code 3 if the move is blocked.`,
		Example: `  naradctl-plane cluster move start db/0 --to node-2 --cutover manual --wait
  naradctl-plane cluster move cutover db/0 --wait`,
		RunE: onPartition(func(cmd *cobra.Command, p *planev1.Partition) error {
			req := &planev1.CutOverMoveRequest{Topic: p.GetTopic(), Index: p.GetIndex(), MoveId: id}
			res, err := call(cmd.Context(), a, clients.CutOverMove, req)
			switch {
			case err != nil:
				return err
			case wait:
				return a.waitForMove(cmd.Context(), res.GetMove(), cutoverLine(res))
			}
			return a.print(res, func(w io.Writer) {
				cmdline.Fprintf(w, "%s; watch it: %s\n", cutoverLine(res), cmdline.Moves.With("--watch"))
			})
		}),
	}
	cmd.Flags().BoolVar(&wait, "wait", false, "show progress and return when the destination serves the partition")
	cmd.Flags().Uint64Var(&id, "move", 0, "cut over only this move ID; 0 is the current move")
	return cmd
}

func cutoverLine(res *planev1.CutOverMoveResponse) string {
	as := res.GetMove().GetAssignment()
	move := fmt.Sprintf("%s from %s to %s (move %d)",
		partitionName(as.GetPartition()), as.GetOwner(), as.GetTarget(), as.GetMoveId())
	switch {
	case !res.GetReleased():
		return move + " is not waiting for a cutover: it completes as soon as it has caught up"
	case res.GetMove().GetProgress().GetPhase() != planev1.MovePhase_MOVE_PHASE_READY:
		return move + " has not been reported as ready: it cuts over as soon as it has caught up"
	}
	return "cutting over " + move
}

// startedLine describes a move that an operator has started or joined.
func startedLine(as *planev1.Assignment) string {
	name := partitionName(as.GetPartition())
	line := fmt.Sprintf("moving %s from %s to %s (move %d)", name, as.GetOwner(), as.GetTarget(), as.GetMoveId())
	if as.GetCutoverHeld() {
		line += fmt.Sprintf(", which waits for %q", reporttext.CutoverCommand(name))
	}
	return line
}

// ready prints that a move is waiting for its manual cutover, and the command that completes the move.
func (w *moveWaiter) ready(m *planev1.Move) error {
	w.progress.end()
	return w.print(m, func(out io.Writer) {
		p := m.GetProgress()
		detail := moveMethod(p.GetWarm()) + " move"
		if p.GetFreezeForecast() != nil {
			detail += ", expected downtime ~" + duration(p.GetFreezeForecast())
		}
		cmdline.Fprintf(out, "%s is ready on %s (%s); to complete the move: %s --wait\n",
			w.name, w.move.GetTarget(), detail, reporttext.CutoverCommand(w.name))
	})
}
