package node

import (
	"bufio"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// startTimeout bounds the whole start; on two idle cores it takes about ten seconds.
const startTimeout = 5 * time.Minute

// readyLine is what the first process writes to its progress pipe when all is ready.
const readyLine = "ready"

// Files that the first process inherits, by descriptor.
const (
	progressDescriptor = 3 + iota
	lockDescriptor
	listenerDescriptor // only in the hub
)

const namespaces = syscall.CLONE_NEWNS | syscall.CLONE_NEWNET | syscall.CLONE_NEWPID | syscall.CLONE_NEWIPC | syscall.CLONE_NEWUTS

// Up is `kubenode up`.
func Up(args []string) error {
	flags := flag.NewFlagSet("up", flag.ExitOnError)
	s, err := parseState(flags, args)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(s.directory, 0o755); err != nil {
		return err
	}
	lock, err := s.lock()
	if err != nil {
		return err
	}
	if lock == nil {
		if err := s.awaitOther(); err != nil {
			return err
		}
		fmt.Println("the cluster is already running")
		return s.describe()
	}
	defer lock.Close()
	if err := requireHost(s.directory); err != nil {
		return err
	}
	if err := s.start(lock); err != nil {
		return err
	}
	return s.describe()
}

// start empties the directory, starts the first process and waits until it says that the cluster is ready.
func (s state) start(lock *os.File) error {
	for _, part := range []string{"data", "log", "pid", "ready", "kubeconfig"} {
		if err := os.RemoveAll(s.path(part)); err != nil {
			return err
		}
	}
	// The socket belongs to this machine's loopback, and is handed to a process that has another network: a connection
	// to it crosses over without any interface between the two.
	listener, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return err
	}
	defer listener.Close()
	socket, err := listener.File()
	if err != nil {
		return err
	}
	defer socket.Close()
	arguments := []string{
		InitCommand, "-dir", s.directory, "-cgroup", s.cgroup(), "-server", "https://" + listener.Addr().String(),
	}
	if err := s.launch(hub, s.path("log"), arguments, lock, socket); err != nil {
		return errors.Join(err, s.removeCgroups())
	}
	return nil
}

// launch starts the first process of a node in new namespaces, and waits until it is ready.
func (s state) launch(m member, logs string, arguments []string, inherited ...*os.File) error {
	if err := os.MkdirAll(logs, 0o755); err != nil {
		return err
	}
	progress, progressEnd, err := os.Pipe()
	if err != nil {
		return err
	}
	defer progress.Close()
	log, err := os.Create(filepath.Join(logs, "node.log"))
	if err != nil {
		return err
	}
	defer log.Close()

	command := exec.Command("/proc/self/exe", arguments...)
	command.Stdout, command.Stderr = log, log
	command.ExtraFiles = append([]*os.File{progressEnd}, inherited...)
	command.Env = componentEnvironment()
	command.Dir = "/"
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Cloneflags: namespaces}
	started := time.Now()
	if err := command.Start(); err != nil {
		return fmt.Errorf("cannot make the namespaces: %w", err)
	}
	progressEnd.Close()
	if err := os.WriteFile(s.path("pid"), []byte(strconv.Itoa(command.Process.Pid)+"\n"), 0o644); err != nil {
		return err
	}
	if m != hub {
		err = plug(m, command.Process.Pid)
	}
	if err == nil {
		err = follow(progress, started, logs)
	}
	if err != nil {
		_ = command.Process.Kill() // it may have ended by itself, which is the error reported
		_ = command.Wait()         // its status says nothing more
	}
	return err
}

// follow prints the progress lines until the one that says ready.
func follow(progress *os.File, started time.Time, logs string) error {
	if err := progress.SetReadDeadline(started.Add(startTimeout)); err != nil {
		return err
	}
	lines := bufio.NewScanner(progress)
	for lines.Scan() {
		if lines.Text() == readyLine {
			return nil
		}
		fmt.Printf("%5.1f s  %s\n", time.Since(started).Seconds(), lines.Text())
	}
	if err := lines.Err(); err != nil {
		return fmt.Errorf("the node was not ready after %v (logs in %s): %w", startTimeout, logs, err)
	}
	return fmt.Errorf("the node ended while it started; logs in %s%s", logs, lastLines(filepath.Join(logs, "node.log")))
}

// awaitOther waits until a cluster that somebody else starts is ready.
func (s state) awaitOther() error {
	for deadline := time.Now().Add(startTimeout); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		if _, err := os.Stat(s.path("ready")); err == nil {
			return nil
		}
		if process, err := s.process(); err == nil && process == 0 {
			return errors.New("the cluster ended while it started")
		}
	}
	return fmt.Errorf("the cluster in %s was not ready after %v", s.directory, startTimeout)
}

// Status is `kubenode status`.
func Status(args []string) error {
	s, err := parseState(flag.NewFlagSet("status", flag.ExitOnError), args)
	if err != nil {
		return err
	}
	process, err := s.process()
	if err != nil {
		return err
	}
	if process == 0 {
		return errNotRunning
	}
	return s.describe()
}

func (s state) describe() error {
	executable, err := os.Executable()
	if err != nil {
		return err
	}
	suffix := ""
	if s.directory != defaultDirectory() {
		suffix = " -dir " + s.directory
	}
	fmt.Printf("kubeconfig:  %s\n", s.path("kubeconfig"))
	fmt.Printf("inside:      %s exec%s COMMAND\n", executable, suffix)
	fmt.Printf("stop it:     %s down%s\n", executable, suffix)
	return nil
}

// lastLines shows the end of a log in an error, where it helps most.
func lastLines(path string) string {
	const shown = 5
	content, err := os.ReadFile(path)
	if err != nil {
		return ""
	}
	lines := strings.Split(strings.TrimSpace(string(content)), "\n")
	return "\n  " + strings.Join(lines[max(0, len(lines)-shown):], "\n  ")
}
