"""Clients of the daemon's HTTP API, for all other processes."""
