package controlplane

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"kubenode/pki"
	"kubenode/programs"
)

// readyTimeout bounds the wait for an API server on a busy machine; it takes about four seconds on an idle one.
const readyTimeout = 3 * time.Minute

// Command is `kubenode apiserver`: a real API server for tests that need no node. It prints the path of a kubeconfig
// when it is ready, and ends with a signal or, when asked to watch it, with the end of its standard input.
func Command(args []string) error {
	flags := flag.NewFlagSet("apiserver", flag.ExitOnError)
	directory := flags.String("dir", "", "directory for data, certificates and logs; emptied first")
	keep := flags.Bool("keep", false, "go on with what an earlier run left in the directory: data, certificates, ports")
	controllers := flags.String("controllers", "", "controllers to run besides, such as *; empty for none")
	watchInput := flags.Bool("watch-stdin", false, "end when the standard input ends, so as not to outlive the caller")
	_ = flags.Parse(args) // ExitOnError: it does not return an error
	if *directory == "" {
		return errors.New("apiserver needs -dir")
	}
	path, err := filepath.Abs(*directory)
	if err != nil {
		return err
	}
	begin := prepare
	if *keep {
		begin = resume
	}
	c, err := begin(path)
	if err != nil {
		return err
	}
	etcdVersion, err := exec.Command(programs.Path("etcd"), "--version").Output()
	if err != nil {
		return fmt.Errorf("etcd --version: %w", err)
	}
	c.hasOldEtcd = strings.Contains(string(etcdVersion), "etcd Version: 3.4.")
	endWith(*watchInput)
	failed := make(chan error)
	// Before 3.4.21, a single etcd confirms a write before it is in its WAL, so SIGKILL can lose confirmed writes.
	go func() { failed <- runChild(path, "etcd", c.EtcdArguments(), syscall.SIGTERM) }()
	go func() { failed <- runChild(path, "kube-apiserver", c.APIServerArguments(), syscall.SIGKILL) }()
	go func() {
		if err := awaitReady(c); err != nil {
			failed <- fmt.Errorf("%w; see the logs in %s", err, path)
			return
		}
		fmt.Println(filepath.Join(path, "kubeconfig"))
		if *controllers != "" {
			failed <- runChild(path, "kube-controller-manager", controllerArguments(path, *controllers), syscall.SIGKILL)
		}
	}()
	return <-failed
}

// portsFile holds the ports of a control plane, for a later run with the same data.
const portsFile = "ports"

// prepare empties the directory, chooses ports, and writes certificates and the kubeconfig.
func prepare(path string) (*Config, error) {
	for _, part := range []string{"etcd", "pki", "kubeconfig", portsFile} {
		if err := os.RemoveAll(filepath.Join(path, part)); err != nil {
			return nil, err
		}
	}
	authority, err := pki.NewCluster(filepath.Join(path, "pki"), net.IPv4(127, 0, 0, 1))
	if err != nil {
		return nil, err
	}
	ports, err := freePorts(3)
	if err != nil {
		return nil, err
	}
	c := configOf(path, [3]int(ports))
	server := fmt.Sprintf("https://127.0.0.1:%d", c.port)
	if err := authority.WriteKubeconfig(filepath.Join(path, "kubeconfig"), server, pki.Admin); err != nil {
		return nil, err
	}
	text := fmt.Sprintf("%d %d %d\n", c.port, c.etcdPort, c.peerPort)
	return c, os.WriteFile(filepath.Join(path, portsFile), []byte(text), 0o600)
}

// resume takes up what prepare left, and what was stored since.
func resume(path string) (*Config, error) {
	text, err := os.ReadFile(filepath.Join(path, portsFile))
	if err != nil {
		return nil, fmt.Errorf("nothing to go on with: %w", err)
	}
	var ports [3]int
	if _, err := fmt.Sscan(string(text), &ports[0], &ports[1], &ports[2]); err != nil {
		return nil, fmt.Errorf("%s: %w", filepath.Join(path, portsFile), err)
	}
	return configOf(path, ports), awaitFree(ports[:])
}

// configOf is a control plane in a directory; the ports are those of the API server, of etcd and of its peers.
func configOf(path string, ports [3]int) *Config {
	return &Config{
		data: filepath.Join(path, "etcd"), pki: filepath.Join(path, "pki"), address: "127.0.0.1",
		port: ports[0], etcdPort: ports[1], peerPort: ports[2],
	}
}

// freePorts picks unused ports below the ephemeral range. The programs bind them only seconds later, and the
// kernel could hand an ephemeral port to another test in between.
func freePorts(count int) ([]int, error) {
	const first, last = 12000, 20000
	var ports []int
	for _, offset := range rand.Perm(last - first) {
		if isFree(first + offset) {
			ports = append(ports, first+offset)
		}
		if len(ports) == count {
			return ports, nil
		}
	}
	return nil, fmt.Errorf("no free ports between %d and %d", first, last)
}

func isFree(port int) bool {
	listener, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: port})
	return err == nil && listener.Close() == nil
}

// awaitFree waits until the children of a killed earlier run have released their ports.
func awaitFree(ports []int) error {
	deadline := time.Now().Add(readyTimeout)
	for _, port := range ports {
		for !isFree(port) {
			if time.Now().After(deadline) {
				return fmt.Errorf("port %d is still in use after %v", port, readyTimeout)
			}
			time.Sleep(50 * time.Millisecond)
		}
	}
	return nil
}

// endWith ends the process at once on a signal: there is no state worth an orderly end.
func endWith(standardInput bool) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	go func() {
		<-signals
		os.Exit(0)
	}()
	if standardInput {
		go func() {
			_, _ = io.Copy(io.Discard, os.Stdin) // an error of the input is its end as well
			os.Exit(0)
		}()
	}
}

func awaitReady(c *Config) error {
	settings, err := pki.ClientConfig(c.pki, pki.Admin)
	if err != nil {
		return err
	}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: settings}, Timeout: 5 * time.Second}
	ctx, cancel := context.WithTimeout(context.Background(), readyTimeout)
	defer cancel()
	for ctx.Err() == nil {
		response, err := client.Get(fmt.Sprintf("https://127.0.0.1:%d/readyz", c.port))
		if err == nil {
			response.Body.Close()
			if response.StatusCode == http.StatusOK {
				return nil
			}
		}
		time.Sleep(50 * time.Millisecond)
	}
	return fmt.Errorf("the API server was not ready after %v", readyTimeout)
}

func controllerArguments(path, controllers string) []string {
	return []string{
		"--kubeconfig=" + filepath.Join(path, "kubeconfig"),
		"--controllers=" + controllers,
		"--service-account-private-key-file=" + filepath.Join(path, "pki", pki.ServiceAccounts+".key"),
		"--root-ca-file=" + filepath.Join(path, "pki", "ca.crt"),
		"--leader-elect=false", "--secure-port=0", "--kube-api-qps=500", "--kube-api-burst=1000",
	}
}

// runChild runs a program that gets the signal `stop` when this process ends. Any exit of the program is an error.
func runChild(path, name string, arguments []string, stop syscall.Signal) error {
	// Pdeathsig fires when the starting thread exits, so that thread has to stay.
	runtime.LockOSThread()
	log, err := os.Create(filepath.Join(path, name+".log"))
	if err != nil {
		return err
	}
	defer log.Close()
	command := exec.Command(programs.Path(name), arguments...)
	// With Go's default, the API server spends a fifth of its time collecting garbage.
	command.Env = append(os.Environ(), "GOGC=400", "GOMEMLIMIT=2GiB")
	command.Stdout, command.Stderr = log, log
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: stop}
	return errors.Join(fmt.Errorf("%s exited; see %s", name, log.Name()), command.Run())
}
