"""Decisions of the members, with a form of Paxos: removals, admissions, and changes of pools."""
