"""
Invariant checkers, one property per module.

A checker consumes a stream of *facts*, which `simulations.simulator.facts` defines: client requests,
responses, injected faults, and the state that daemons report. It never reads a daemon's internal state, so it
works for both simulated and real clusters. Many checks apply only once the cluster has *settled*, which means
that all faults are over and the daemons have had time to converge.

A client identifies its allocation by a *key*, such as a container ID. `base` defines the interface of a
checker, and `uniqueness`, which detects duplicate IPs, is a good first example.
"""
