"""Announces this node's Service addresses, and detects failed nodes. Start with `README.md`."""
