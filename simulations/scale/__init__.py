"""
Scalability measurements: the cost and latency of gossip in clusters of 10 to 5,000 nodes.

`python -m simulations scale` runs them. `measures` lists the measurements, and `fleet` builds the clusters.
`large_cluster` instead runs real processes among mock members, for `python -m simulations bench`.
"""
