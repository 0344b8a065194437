"""A server for tests that answers as the REST API of NetBox does."""
