"""`weaveipam check`: the command, and the problems that no single daemon can find."""
