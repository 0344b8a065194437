"""Clusters of real Kubernetes nodes on one machine: each node has its own network, mounts and processes."""
