"""
The simulated clients, which send requests to the daemons during a run.

Start with `clients`.
"""
