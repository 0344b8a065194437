"""
The simulated machines, with their clocks, disks and network.

Start with `world`, which holds the machines, and `machine`, which performs the effects of one node.
"""
