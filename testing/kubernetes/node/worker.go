package node

import (
	"errors"
	"flag"
	"fmt"
	"os"
)

// WorkerActionCommand is the hidden subcommand that does the work of `kubenode node` inside the hub.
const WorkerActionCommand = "worker-action"

// ownProgram is found on the PATH of commands inside the cluster.
const ownProgram = "kubenode"

const workerUsage = `usage: kubenode node [-dir DIRECTORY] ACTION node-N
  start node-N [LABEL=VALUE,...]  add the node, or start it again with its images and volumes
  kill node-N                     power it off: its connections are not closed
  reboot node-N                   kill and start it
  partition node-N                cut its network
  reconnect node-N                end the partition
  exec node-N COMMAND...          run a command in its namespaces`

// Worker is `kubenode node`.
func Worker(args []string) int {
	flags := flag.NewFlagSet("node", flag.ExitOnError)
	s, stateErr := parseState(flags, args)
	m, nameErr := parseWorker(flags.Arg(1))
	if err := errors.Join(stateErr, nameErr); err != nil {
		fmt.Fprintf(os.Stderr, "kubenode: %v\n%s\n", err, workerUsage)
		return 2
	}
	command := []string{ownProgram, WorkerActionCommand, s.directory, flags.Arg(0), m.name(), flags.Arg(2)}
	if flags.Arg(0) == "exec" {
		command = m.command(flags.Args()[2:]...)
	}
	return Exec(append([]string{"-dir", s.directory}, command...))
}

// command is the command line with which the hub runs a program on this node.
func (m member) command(words ...string) []string {
	if m == hub {
		return words
	}
	return append([]string{ownProgram, "exec", "-dir", m.state().directory}, words...)
}

// WorkerAction takes the cluster's directory, the action, and the name and labels of the Node.
func WorkerAction(args []string) error {
	cluster, action, labels := state{args[0]}, args[1], args[3]
	m, err := parseWorker(args[2])
	if err != nil {
		return err
	}
	switch action {
	case "start":
		return startWorker(cluster, m, labels)
	case "kill":
		return killWorker(m)
	case "reboot":
		return errors.Join(killWorker(m), startWorker(cluster, m, labels))
	case "partition":
		return partition(m)
	case "reconnect":
		return connect(m)
	}
	return fmt.Errorf("unknown action %q\n%s", action, workerUsage)
}

// startWorker does nothing if the worker runs.
func startWorker(cluster state, m member, labels string) error {
	s := m.state()
	if err := os.MkdirAll(s.directory, 0o755); err != nil {
		return err
	}
	lock, err := s.lock()
	if lock == nil {
		return err
	}
	defer lock.Close()
	return s.launch(m, cluster.path("log", m.name()), []string{WorkerInitCommand, cluster.directory, m.name(), labels}, lock)
}

// killWorker removes the link first, so that peers get no FIN or RST. Unlike in a power loss, the page cache survives.
func killWorker(m member) error {
	process, err := m.state().process()
	if process == 0 {
		return err
	}
	return errors.Join(unplug(m), end(process))
}

// running lists the nodes that run, from outside the cluster.
func (s state) running() ([]member, error) {
	process, err := s.process()
	if process == 0 {
		return nil, errors.Join(err, errNotRunning)
	}
	members := []member{hub}
	for m := hub + 1; m <= workersMax; m++ {
		worker, err := state{fmt.Sprintf("/proc/%d/root%s", process, m.state().directory)}.process()
		if err != nil {
			return nil, err
		}
		if worker != 0 {
			members = append(members, m)
		}
	}
	return members, nil
}
