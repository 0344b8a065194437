"""
The `weaveipam check` command, which diagnoses one daemon or the whole cluster.

Start with `command`. `cluster_problems` detects the problems that no single daemon can see.
"""
