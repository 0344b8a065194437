"""
Operating system helpers that several processes share.

They cover atomic file writes, the clock, signals, sd_notify, plain logging and small HTTP servers.
"""
