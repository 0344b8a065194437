"""The daemon's half of the NetworkPolicy enforcer. README.md explains the design."""
