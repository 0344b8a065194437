"""Inspects the network of this host, for `weaveipam check`."""
