"""The fields that identify a backup file. `weaveipam backup` and the daemon both write such files."""

FORMAT = "weaveipam-backup"
VERSION = 1
"""The version of the file format. Increase it only for a change that older readers must not ignore."""
