package admin

import (
	"fmt"
	"io"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// waitingReplicas returns the empty replicas that any member reports.
func waitingReplicas(members *clients.Members, all []cli.ReplicaStatus) []clients.WaitingReplica {
	return members.WaitingReplicas(cli.ReachableStatuses(all))
}

// checkWaitingReplicas returns a finding for each empty replica, with the command that approves it or the reason why
// none does.
func checkWaitingReplicas(all []cli.ReplicaStatus) (found []finding) {
	newest := cli.NewestStatus(all)
	if newest == nil {
		return nil
	}
	for _, w := range waitingReplicas(&newest.Members, all) {
		name := cli.Sanitize(w.Name)
		f := finding{subject: name, detail: "is empty, and waits at " + cli.Sanitize(w.Addr)}
		switch {
		case w.Refusal != "" && !w.Temporary:
			f.advice = cli.Sanitize(w.Refusal)
		case len(newest.Members.Named(w.Name)) > 0:
			f.advice = fmt.Sprintf("if its disk is lost, run \"epaxos member replace %s\"; otherwise mount the disk", name)
		default:
			f.advice = fmt.Sprintf("to let it join, run \"epaxos member add %s\"", name)
		}
		found = append(found, f)
	}
	return found
}

// printWaitingReplicas prints the findings of checkWaitingReplicas.
func printWaitingReplicas(out io.Writer, all []cli.ReplicaStatus) {
	for _, f := range checkWaitingReplicas(all) {
		fmt.Fprintf(out, "\n%s %s: %s\n", f.subject, f.detail, f.advice)
	}
}
