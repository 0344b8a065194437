"""The state of one daemon: rings, pools, allocations, cooldowns, and grants under way."""
