"""gRPC: clients and servers. It needs the extra `weaveipam[grpc]`."""
