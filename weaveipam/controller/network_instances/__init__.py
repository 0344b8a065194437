"""Serves the NetworkInstance, IPPrefix and IPClaim objects of k8s-ipam."""
