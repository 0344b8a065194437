"""Membership, failure detection, rumours, anti-entropy and encryption, without I/O."""
