"""Announces the addresses of Services for which the daemon has chosen this node."""
