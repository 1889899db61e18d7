module kubenode

go 1.27.0

require (
	github.com/miekg/dns v1.1.76
	github.com/vishvananda/netlink v1.3.1
	golang.org/x/sys v0.51.0
)

require (
	github.com/vishvananda/netns v0.0.5 // indirect
	golang.org/x/net v0.65.0 // indirect
)
