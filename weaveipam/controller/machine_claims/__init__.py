"""Gives addresses to the machines of Cluster API and similar systems, whose claims are Kubernetes objects."""
