"""`weaveipam import`: its commands, and the modules that carry them out."""
