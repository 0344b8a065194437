"""Answering clients: finding the pools that a request may use, allocating, and explaining refusals."""
