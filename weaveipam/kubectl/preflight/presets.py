"""The default pod CIDRs. Do not edit: `make generate` builds this module from deploy/."""

DEFAULT_CIDR = "10.32.0.0/13"
PRESET_CIDRS = {
    "k3s": "10.42.0.0/16",
    "rke2": "10.42.0.0/16",
    "talos": "10.244.0.0/16",
    "microk8s": "10.1.0.0/16",
    "openshift": "10.128.0.0/14",
}
