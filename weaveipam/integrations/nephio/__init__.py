"""Network instances, prefixes and claims in the terms of Nokia's k8s-ipam, carried out at the daemons."""
