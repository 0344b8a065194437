"""Performs the I/O of the announcer. Start with `loop`."""
