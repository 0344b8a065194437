"""
Gossip: SWIM-style membership and failure detection, dissemination, anti-entropy and encryption.

Membership only determines which daemon to contact. It never determines who owns an address.
"""
