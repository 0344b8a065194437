"""Real daemons, hosts, API servers, Kubernetes nodes and NetBox, for tests and measurements."""
