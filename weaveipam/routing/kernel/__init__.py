"""Reads and changes the kernel's links, addresses, routes and firewalls. Decisions are made elsewhere."""
