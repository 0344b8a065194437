"""Keeps each pool and its WeavePool equal."""
