"""The client of the Kubernetes API server, and the objects that daemons and the controller share."""
