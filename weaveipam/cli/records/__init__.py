"""
Lists and claims allocation records, for backups, restores and imports.

`listing` reads the records from a cluster, and `claimer` allocates their addresses again.
"""
