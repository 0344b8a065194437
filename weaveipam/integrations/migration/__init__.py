"""Reads the files of other address managers, and returns which addresses are in use."""
