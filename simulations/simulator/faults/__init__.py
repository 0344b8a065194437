"""
The faults that a run injects, and the operators who react to them.

Start with `catalog`, which lists all faults, and `host_faults`, from which they are built.
"""
