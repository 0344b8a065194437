"""
Runs a cluster of real Kubernetes nodes on one machine.

Each node has its own network, mount and PID namespaces. Start reading with `cluster` and `node`.
"""
