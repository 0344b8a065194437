"""
Protects the durable allocations of a previous cluster, because machines may still use their addresses.

A daemon sets its state aside when that state belongs to another node or cluster. `export` first writes the
durable allocations to a backup file in the data directory, and `guard` then withholds their addresses in the
new cluster's pools. `weaveipam check` reports the file until an operator deletes it.
"""
