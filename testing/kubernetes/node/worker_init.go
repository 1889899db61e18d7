package node

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"kubenode/pki"
)

// WorkerInitCommand is the hidden subcommand that runs as PID 1 of a worker.
const WorkerInitCommand = "worker-init"

// WorkerInit takes the cluster's directory, and the name and labels of the Node. It returns only after a failure.
func WorkerInit(args []string) error {
	unix.CloseOnExec(progressDescriptor)
	unix.CloseOnExec(lockDescriptor)
	cluster, name, labels := state{args[0]}, args[1], args[2]
	m, err := parseWorker(name)
	if err != nil {
		return err
	}
	f := first{
		member: m, labels: labels, outside: cluster, cgroup: filepath.Join(cluster.cgroup(), name),
		progress: os.NewFile(progressDescriptor, "progress"), supervisor: newSupervisor(cluster.path("log", name)),
	}
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	if err := f.prepareWorker(ctx); err != nil {
		return err
	}
	if err := f.startRuntime(ctx); err != nil {
		return err
	}
	f.startKubelet()
	if err := f.await(ctx, name, func() bool { return f.nodeReady() && nameServerReady() }); err != nil {
		return err
	}
	f.say(name + " ready")
	f.say(readyLine)
	f.progress.Close()
	return <-f.supervisor.failed
}

func (f *first) prepareWorker(ctx context.Context) error {
	name := f.member.name()
	data := f.outside.path("data", name)
	err := os.MkdirAll(data, 0o755)
	if err != nil {
		return err
	}
	if f.authority, err = pki.Copy(in("pki"), filepath.Join(data, "pki")); err != nil {
		return err
	}
	if err := f.authority.Issue(pki.Kubelet, pki.KubeletIdentity(name, f.member.address())); err != nil {
		return err
	}
	plugged := func() bool {
		_, err := net.InterfaceByName(nodeInterface)
		return err == nil
	}
	if err := f.await(ctx, "the link to the hub", plugged); err != nil {
		return err
	}
	if err := f.prepare(data); err != nil {
		return err
	}
	// All nodes see all volumes. A PersistentVolume's node affinity decides which of them may use it.
	if err := unix.Mount(f.outside.path("data", "volumes"), in("volumes"), "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("cannot mount the volumes: %w", err)
	}
	return nil
}
