// Package controlplane configures etcd and the API server, and runs them without a node.
package controlplane

import (
	"net"
	"path/filepath"
	"strconv"

	"kubenode/pki"
)

// Config describes one control plane.
type Config struct {
	data       string // etcd's data directory
	pki        string // directory written by pki.NewCluster
	address    string // advertised address of the API server
	port       int    // of the API server
	etcdPort   int
	peerPort   int
	hasNode    bool // pods reach the API server through its Service
	hasOldEtcd bool // etcd is 3.4, the newest that conda-forge has
}

// ForNode returns the control plane of a node, which has its own network namespace.
func ForNode(data, certificates, address string, port int) *Config {
	return &Config{
		data: data, pki: certificates, address: address, port: port,
		etcdPort: 2379, peerPort: 2380, hasNode: true, hasOldEtcd: true,
	}
}

// EtcdArguments returns the command line of etcd.
func (c *Config) EtcdArguments() []string {
	client, peer := loopbackURL(c.etcdPort), loopbackURL(c.peerPort)
	return []string{
		"--data-dir=" + c.data,
		"--listen-client-urls=" + client,
		"--advertise-client-urls=" + client,
		"--listen-peer-urls=" + peer,
		"--initial-advertise-peer-urls=" + peer,
		"--initial-cluster=default=" + peer,
		// A single member becomes leader after one election timeout.
		"--heartbeat-interval=40",
		"--election-timeout=200",
		"--logger=zap",
		"--log-level=warn",
	}
}

// APIServerArguments returns the command line of kube-apiserver.
func (c *Config) APIServerArguments() []string {
	file := func(name string) string { return filepath.Join(c.pki, name) }
	arguments := []string{
		"--etcd-servers=" + loopbackURL(c.etcdPort),
		"--advertise-address=" + c.address,
		"--secure-port=" + strconv.Itoa(c.port),
		"--service-cluster-ip-range=10.96.0.0/16",
		"--authorization-mode=Node,RBAC",
		"--allow-privileged=true",
		"--profiling=false",
		"--client-ca-file=" + file("ca.crt"),
		"--tls-cert-file=" + file(pki.APIServer+".crt"),
		"--tls-private-key-file=" + file(pki.APIServer+".key"),
		"--service-account-issuer=https://kubernetes.default.svc",
		"--service-account-key-file=" + file(pki.ServiceAccounts+".crt"),
		"--service-account-signing-key-file=" + file(pki.ServiceAccounts+".key"),
		"--requestheader-client-ca-file=" + file("ca.crt"),
		"--requestheader-allowed-names=" + pki.FrontProxy,
		"--requestheader-username-headers=X-Remote-User",
		"--requestheader-group-headers=X-Remote-Group",
		"--requestheader-extra-headers-prefix=X-Remote-Extra-",
		"--proxy-client-cert-file=" + file(pki.FrontProxy+".crt"),
		"--proxy-client-key-file=" + file(pki.FrontProxy+".key"),
	}
	if c.hasOldEtcd {
		// These two rely on watch progress requests, which need etcd 3.4.31 or later. Kubernetes 1.38 cannot
		// turn WatchList off.
		arguments = append(arguments, "--feature-gates=WatchList=false,SizeBasedListCostEstimate=false")
	}
	if !c.hasNode {
		// A loopback address is no endpoint of a service, and nobody would use it.
		return append(arguments, "--bind-address=127.0.0.1", "--endpoint-reconciler-type=none")
	}
	return append(arguments,
		"--bind-address=0.0.0.0",
		"--kubelet-preferred-address-types=InternalIP",
		"--kubelet-certificate-authority="+file("ca.crt"),
		"--kubelet-client-certificate="+file(pki.Admin+".crt"),
		"--kubelet-client-key="+file(pki.Admin+".key"),
	)
}

func loopbackURL(port int) string {
	return "http://" + net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
}
