"""The fields that identify a backup file. `weaveipam backup` and the daemon both write such files."""

FORMAT = "weaveipam-backup"
VERSION = 1
"""Increase it only for a change that readers of the current version must not ignore."""
