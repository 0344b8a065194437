"""What `weaveipam check`, the metrics and the page find at the API server."""
