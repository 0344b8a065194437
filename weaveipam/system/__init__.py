"""Files and the log, for several processes."""
