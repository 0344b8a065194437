"""NetBox as a source of addresses, and as a mirror of allocations. README.md has the decisions."""
