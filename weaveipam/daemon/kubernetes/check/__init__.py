"""
Diagnoses problems through the Kubernetes API, for `weaveipam check`, the metrics and the web UI.

Start with `cluster_scan`, which runs one scan, and `checker`, which decides when to scan. A scan produces
findings, each of which describes a problem (its `cause`) and the remedy (its `cure`).
"""
