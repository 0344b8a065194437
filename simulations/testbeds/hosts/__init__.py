"""
Runs real daemons on one machine, with a controllable network between them and a minimal CNI runtime.

Start reading with `cluster` and `host`. `stage` lets the simulator's scenarios run on these daemons.
"""
