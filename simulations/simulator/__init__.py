"""
A deterministic simulator that runs daemons in virtual time and injects faults.

It simulates the daemons' network, disks, clocks and clients. A *run* is one simulation, which its seed
determines completely. Start reading at `run`, which executes one. `world` has the machines and their network,
`workloads` the clients, and `faults` everything that goes wrong. `facts` defines what the checkers get to
see, and `stage` is the interface through which scenarios control the cluster.
"""
