"""The replication of names and durable allocations to the electors. See README.md."""
