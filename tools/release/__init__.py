"""Builds the release artifacts. CONTRIBUTING.md describes the release process."""
