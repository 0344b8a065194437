"""Lists and claims allocation records, for backups and for imports of `allocations -o json`."""
