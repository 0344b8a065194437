"""The entry point for `python -m weaveipam`, which runs the CLI."""

from weaveipam.cli import main

main()
