"""
The `weaveipam backup` and `weaveipam backup restore` commands.

Start with `commands`. `file` defines the backup format, and `restore` has the steps of a restore.
"""
