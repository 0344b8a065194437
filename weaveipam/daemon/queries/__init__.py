"""
Queries about the whole cluster, which combine the responses of the members with what Kubernetes knows.

Each query takes `sources.Sources`, and returns documents from `weaveipam.client.responses`. The routes under
`/v1/cluster` only parse the request and serialize the result.
"""
