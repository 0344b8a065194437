"""
Protects the durable allocations in state that a daemon sets aside, because machines may still use them.

`export` writes them to a backup file in the data directory, and `guard` holds their addresses in the pools of
the new cluster. `weaveipam check` reports the file until an operator deletes it.
"""
