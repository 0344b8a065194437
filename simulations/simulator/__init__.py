"""Daemons in virtual time: their network, disks and clocks, their clients, and faults."""
