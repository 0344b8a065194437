"""
weaveipam: an IP address manager with no central store.

    import weaveipam

    with weaveipam.Client() as ipam:
        allocation = ipam.allocate("web-1", pool="vms")
        print(allocation.addresses[0].address)

The names in `__all__` are the only public Python API. All modules of this package are internal.
"""

# After changing the version, run `make generate` to copy it to the manifests and the manual.
__version__ = "0.14.0"

# Maps each public name to its module in `weaveipam.client`. The names are imported lazily, because every
# weaveipam process imports this package.
_MODULES = {
    "Address": "results",
    "AddressRange": "results",
    "Allocation": "results",
    "AsyncClient": "async_client",
    "Change": "results",
    "Client": "sync_client",
    "ConflictError": "errors",
    "DaemonError": "errors",
    "Dns": "results",
    "ExhaustedError": "errors",
    "ForbiddenError": "errors",
    "History": "results",
    "HistoryEntry": "results",
    "InUseError": "errors",
    "IncompleteError": "errors",
    "InvalidRequestError": "errors",
    "Lookup": "results",
    "NoAnswerError": "errors",
    "NoSuchPoolError": "errors",
    "NotFoundError": "errors",
    "NotOwnerError": "errors",
    "NotReadyError": "errors",
    "OverloadedError": "errors",
    "Pool": "results",
    "PoolUsage": "results",
    "RefusedError": "errors",
    "Route": "results",
    "SilentMember": "results",
    "TlsError": "errors",
    "UnauthorizedError": "errors",
    "UnreachableError": "errors",
}
__all__ = list(_MODULES)


def __getattr__(name: str) -> object:
    if name not in _MODULES:
        raise AttributeError(f"module 'weaveipam' has no attribute {name!r}")
    import importlib  # noqa: PLC0415 - keeps importing this package cheap

    value = globals()[name] = getattr(importlib.import_module(f"weaveipam.client.{_MODULES[name]}"), name)
    return value


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
