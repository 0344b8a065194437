"""What all members agree on: removals, admissions, and changes of pools.  A form of Paxos."""
