"""Lists the pods on a host that have addresses from weaveipam, using the runtime's cached CNI results."""

from __future__ import annotations

import base64
import binascii
import filecmp
import json
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from cni.conflists import PROGRAM
from cni.install import WHEREABOUTS
from cni.traces import RESULTS

MULTUS_RESULTS = Path("/var/lib/cni/multus/results")
"""The directory in which Multus caches the results of the plugins that it calls."""


def attached_pods(
    root: Path = Path("/"), bin_dirs: Iterable[Path] = (), *, with_multus: bool = True
) -> list[str]:
    """
    Returns the sorted names of the pods that have addresses from weaveipam, as `NAMESPACE/NAME`.

    A container that belongs to no pod is listed by its ID.

    Args:
        root: The directory at which the host's file system is visible.
        bin_dirs: The CNI plugin directories. If our binary replaces whereabouts in one of them, pods that use
            the type `whereabouts` are included.
        with_multus: Whether to include the interfaces that Multus has added.
    """
    plugins = [PROGRAM, WHEREABOUTS] if any(map(_replaces_whereabouts, bin_dirs)) else [PROGRAM]
    caches = [RESULTS, MULTUS_RESULTS] if with_multus else [RESULTS]
    type_pattern = re.compile(rf'"type"\s*:\s*"({"|".join(plugins)})"'.encode(), re.IGNORECASE)
    directories = filter(Path.is_dir, (root / cache.relative_to("/") for cache in caches))
    paths = [path for directory in directories for path in directory.iterdir()]
    return sorted({name for path in paths if (name := _pod_of(path, root, type_pattern)) is not None})


def _replaces_whereabouts(bin_dir: Path) -> bool:
    ours, alias = bin_dir / PROGRAM, bin_dir / WHEREABOUTS
    return ours.exists() and alias.exists() and filecmp.cmp(ours, alias, shallow=False)


def _pod_of(path: Path, root: Path, type_pattern: re.Pattern[bytes]) -> str | None:
    """Returns the pod of a cached result, or None if it does not use weaveipam or no longer exists."""
    try:
        cached: Any = json.loads(path.read_bytes())
        if not type_pattern.search(base64.b64decode(cached["config"])):
            return None
        sandboxes = [
            interface["sandbox"]
            for interface in cached["result"].get("interfaces", ())
            if interface.get("sandbox")
        ]
        arguments = dict(cached.get("cniArgs") or ())
        container = str(cached["containerId"])
    except (OSError, ValueError, LookupError, TypeError, AttributeError, binascii.Error):
        return None
    # If a runtime loses its state, the cached result remains although the network namespace is gone.
    if sandboxes and not any(_host_path(sandbox, root).exists() for sandbox in sandboxes):
        return None
    name = arguments.get("K8S_POD_NAME")
    return f"{arguments.get('K8S_POD_NAMESPACE', 'default')}/{name}" if name else container


def _host_path(path: str, root: Path) -> Path:
    """Translates a host path to a path under `root`, where the /var/run symlink would lead elsewhere."""
    return root / re.sub(r"^/(var/run/)?", lambda match: "run/" if match[1] else "", path)
