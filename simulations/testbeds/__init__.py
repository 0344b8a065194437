"""
Environments for tests and benchmarks: real daemons, API servers, Kubernetes nodes and Docker.

`hosts` runs a cluster of daemons on one machine, and `kubernetes` runs complete Kubernetes nodes.
`systemd` boots hosts with a real init system, `vm` boots a real kernel, and `netbox` runs a real or a fake
NetBox.
"""
