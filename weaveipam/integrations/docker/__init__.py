"""The process `weaveipam docker`: an IPAM driver for Docker."""
