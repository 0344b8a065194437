"""Maintains the iptables chains for pods and Services. Start with `reconciler`."""
