"""
A model checker that tries every order of events in a small cluster, up to a maximum depth.

It runs the daemon's real rings (maps of address ownership), and its real Paxos acceptors and proposals. Start
with `worlds` for the modelled clusters, `invariants` for the properties, and `search` for the algorithm.
`cases` shows that each safety rule is necessary. `docs/design/safety.md` explains the protocol and its terms.
"""
