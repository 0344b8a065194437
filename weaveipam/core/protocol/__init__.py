"""Messages between daemons, requests of clients, records on disk, and their encoding."""
