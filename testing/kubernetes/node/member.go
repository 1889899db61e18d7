package node

import (
	"fmt"
	"net"

	"kubenode/pki"
)

// member is the number of a node. The hub runs the control plane, and routes between the others, the workers.
type member byte

const (
	hub        member = 0
	workersMax member = 9
)

// allPods contains the pod range of every node.
const allPods = "10.244.0.0/16"

func parseWorker(name string) (member, error) {
	for m := hub + 1; m <= workersMax; m++ {
		if m.name() == name {
			return m, nil
		}
	}
	return 0, fmt.Errorf("%q is not one of the names %s to %s", name, (hub + 1).name(), workersMax.name())
}

// name is the name of the Node, and of the hub's interface that leads to it.
func (m member) name() string {
	if m == hub {
		return pki.NodeName
	}
	return fmt.Sprintf("%s-%d", pki.NodeName, m)
}

func (m member) address() net.IP { return net.IPv4(172, 30, byte(m), 1) }

// gateway is the hub's address on the link to a worker.
func (m member) gateway() net.IP { return net.IPv4(172, 30, byte(m), 254) }

func (m member) pods() *net.IPNet { return subnet(net.IPv4(10, 244, byte(m), 0)) }

// state holds a worker's lock and process id. Only the hub sees it, because the id is one of its PID namespace.
func (m member) state() state { return state{"/run/workers/" + m.name()} }

func subnet(address net.IP) *net.IPNet { return &net.IPNet{IP: address, Mask: net.CIDRMask(24, 32)} }
