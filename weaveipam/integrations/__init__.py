"""Other address managers and their formats: NetBox, gRPC, Nephio, and the data of earlier ones."""
