"""A fake NetBox REST API for tests, with fault injection. Start reading with `server`."""
