module kubenode

go 1.24.0

require (
	github.com/miekg/dns v1.1.68
	github.com/vishvananda/netlink v1.3.1
	golang.org/x/sys v0.36.0
)

require (
	github.com/vishvananda/netns v0.0.5 // indirect
	golang.org/x/mod v0.24.0 // indirect
	golang.org/x/net v0.40.0 // indirect
	golang.org/x/sync v0.14.0 // indirect
	golang.org/x/tools v0.33.0 // indirect
)
