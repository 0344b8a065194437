"""Chooses the node that answers for each address of a Service. `weaveipam routes` then announces it."""
