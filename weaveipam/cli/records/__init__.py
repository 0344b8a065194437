"""
Lists and claims allocation records, for backups, restores and imports.

A *record* describes an allocation that should exist, and to *claim* it is to request exactly its addresses.
`listing` reads the records from a cluster, and `predict` finds the missing ones. `claimer` sends their claims
for an import, and `weaveipam.cli.backup.claimer` for a restore.
"""
