"""The commands that back up a cluster and restore it."""
