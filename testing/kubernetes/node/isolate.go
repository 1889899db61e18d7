package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// root is where the first process mounts the cluster's data directory: short, because the path of a socket is limited,
// and the same for every cluster, so that all settings are constants.
const root = "/run/kubenode"

// hiddenDirectories get an empty file system of their own inside: the programs of a node share them with the machine
// otherwise, sockets and name spaces of pods among it.
var hiddenDirectories = []string{"/run", "/var/lib/cni", "/var/lib/kubelet", "/var/log"}

// nodeSysctls are settings of the whole machine that the kubelet wants otherwise. It finds these values, in files that
// only this mount namespace has, and leaves the real ones alone.
var nodeSysctls = map[string]string{
	"vm/overcommit_memory":      "1",
	"vm/panic_on_oom":           "0",
	"kernel/panic":              "10",
	"kernel/panic_on_oops":      "1",
	"kernel/keys/root_maxkeys":  "1000000",
	"kernel/keys/root_maxbytes": "25000000",
}

// isolateMounts builds the mount namespace and makes the node's data directory appear as root.
func isolateMounts(m member, data string) error {
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return fmt.Errorf("cannot make the mounts private: %w", err)
	}
	if err := unix.Mount("proc", "/proc", "proc", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""); err != nil {
		return fmt.Errorf("cannot mount /proc: %w", err)
	}
	// Opened before /run is hidden, in case the link leads there.
	resolver, err := filepath.EvalSymlinks("/etc/resolv.conf")
	if err != nil {
		resolver = "/etc/resolv.conf"
	}
	for _, directory := range hiddenDirectories {
		if err := os.MkdirAll(directory, 0o755); err != nil {
			return err
		}
		// The hub's mounts have the same paths as a worker's, and its kubelet would take them for its own.
		if m != hub {
			if err := unix.Unmount(directory, unix.MNT_DETACH); err != nil {
				return fmt.Errorf("cannot unmount the hub's %s: %w", directory, err)
			}
		}
		if err := unix.Mount("tmpfs", directory, "tmpfs", 0, "mode=0755"); err != nil {
			return fmt.Errorf("cannot hide %s: %w", directory, err)
		}
	}
	for _, directory := range []string{root, "/run/lock", "/run/sysctl"} {
		if err := os.MkdirAll(directory, 0o755); err != nil {
			return err
		}
	}
	if err := unix.Mount(data, root, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("cannot mount %s on %s: %w", data, root, err)
	}
	for name, value := range nodeSysctls {
		if err := cover(filepath.Join("/proc/sys", name), "/run/sysctl/"+strings.ReplaceAll(name, "/", "."), value); err != nil {
			return err
		}
	}
	// Commands inside find the names of the cluster; the kubelet gives pods the same server by its own settings.
	text := "nameserver " + dnsAddress + "\nsearch default.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n"
	return cover(resolver, "/run/resolv.conf", text)
}

// cover mounts a new file with the content over the file at the path.
func cover(path, source, content string) error {
	if err := os.WriteFile(source, []byte(content), 0o644); err != nil {
		return err
	}
	if _, err := os.Stat(path); errors.Is(err, os.ErrNotExist) {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(path, nil, 0o644); err != nil {
			return err
		}
	}
	if err := unix.Mount(source, path, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("cannot cover %s: %w", path, err)
	}
	return nil
}

// makeCgroups makes the cluster's control group in every hierarchy.
func makeCgroups(name string) error {
	roots := cgroupRoots()
	if len(roots) == 0 {
		return errors.New("no control group hierarchy is mounted")
	}
	for _, hierarchy := range roots {
		group := filepath.Join(hierarchy, name)
		if err := os.MkdirAll(group, 0o755); err != nil {
			return err
		}
		// A new cpuset is empty, and nothing can run in it, until it is told its processors and memory.
		for _, file := range []string{"cpuset.cpus", "cpuset.mems"} {
			all, err := os.ReadFile(filepath.Join(hierarchy, file))
			if err != nil {
				continue // another hierarchy than cpuset
			}
			if err := os.WriteFile(filepath.Join(group, file), all, 0o644); err != nil {
				return err
			}
		}
		if err := errors.Join(delegate(hierarchy, group), reserveCPU(group)); err != nil {
			return err
		}
	}
	return nil
}

// reserveCPU gives the node four times the default CPU weight, and moves this process, and so all components,
// into it. Otherwise a compiler next to the node starves the API server, and Leases expire.
func reserveCPU(group string) error {
	system := filepath.Join(group, "system")
	for file, weight := range map[string]string{"cpu.shares": "4096", "cpu.weight": "400"} {
		if _, err := os.Stat(filepath.Join(group, file)); err != nil {
			continue // another cgroup version or controller
		}
		return errors.Join(
			os.MkdirAll(system, 0o755),
			os.WriteFile(filepath.Join(group, file), []byte(weight), 0o644),
			os.WriteFile(filepath.Join(system, file), []byte(weight), 0o644),
			os.WriteFile(filepath.Join(system, "cgroup.procs"), []byte("0"), 0o644),
		)
	}
	return nil
}

// delegate passes the controllers on to the group's children, which version 2 does not do by itself.
func delegate(hierarchy, group string) error {
	controllers, err := os.ReadFile(filepath.Join(hierarchy, "cgroup.controllers"))
	if err != nil {
		return nil // version 1
	}
	for _, controller := range strings.Fields(string(controllers)) {
		for _, level := range []string{hierarchy, group} {
			path := filepath.Join(level, "cgroup.subtree_control")
			if err := os.WriteFile(path, []byte("+"+controller), 0o644); err != nil {
				return fmt.Errorf("cannot pass on controller %s: %w", controller, err)
			}
		}
	}
	return nil
}

// overlaySupported says whether the data directory can hold the upper layer of an overlay file system.
func overlaySupported() bool {
	base := filepath.Join(root, "overlay-check")
	defer os.RemoveAll(base)
	for _, part := range []string{"lower", "upper", "work", "merged"} {
		if err := os.MkdirAll(filepath.Join(base, part), 0o755); err != nil {
			return false
		}
	}
	merged := filepath.Join(base, "merged")
	options := fmt.Sprintf("lowerdir=%[1]s/lower,upperdir=%[1]s/upper,workdir=%[1]s/work", base)
	if err := unix.Mount("overlay", merged, "overlay", 0, options); err != nil {
		return false
	}
	return unix.Unmount(merged, 0) == nil
}
