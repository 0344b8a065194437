"""
Consensus: a Paxos variant that decides member removals, the set of electors, and pool changes.

Allocations and transfers do not use it, so they continue without a quorum.
"""
