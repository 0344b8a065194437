"""Collects the findings for `weaveipam check`, the web UI and the metrics. Start with `findings.py`."""
