"""
The files in the data directory: the store, its recovery after damage, and the allocation history.

Start with `store`.
"""
