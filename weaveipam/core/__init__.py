"""The logic of a daemon, without I/O, clock or random numbers. The simulator runs the same code."""
