"""Follows Nodes: removes the daemons of deleted ones, and sets their network condition."""
