"""How a daemon becomes a member of a cluster, or forms one, and notices that its disk went back in time."""
