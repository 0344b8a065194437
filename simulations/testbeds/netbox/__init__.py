"""NetBox for tests: a fake REST API with fault injection in `server`, and the real product in `real`."""
