"""Writes the files of a release. CONTRIBUTING.md has the steps."""
