"""Builds the release artifacts. docs/design/releases.md describes the release process."""
