"""The HTTP API: converts JSON to requests for the node, and its answers to JSON."""
