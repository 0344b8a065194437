"""
Validates changes to pool objects and claims for the admission webhook.

Validation only needs the API server, so every replica can perform it, not just the leader. When a pool's
settings change or the pool is deleted, the IPAddress objects that refer to it are listed. Other changes need
no API requests. See `contract` for the formats that abstract over Cluster API and Metal3.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.machine_claims import refusals
from weaveipam.controller.machine_claims.cluster_api import POOLS, VERSIONS, ClusterApiClaims
from weaveipam.controller.machine_claims.contract import ClaimFormat, PoolFormat, is_moved
from weaveipam.controller.machine_claims.metal3 import Metal3Claims, Metal3Pool
from weaveipam.controller.webhook.server import Decision
from weaveipam.kube.client import Client, NotFoundError, Object

_POOLS: Mapping[tuple[str, str], PoolFormat] = {
    (form.kind.group, form.kind.name): form for form in (*POOLS, Metal3Pool())
}
_CLAIMS: Mapping[str, tuple[ClaimFormat, ...]] = {
    ClusterApiClaims.name: tuple(ClusterApiClaims(version) for version in VERSIONS),
    Metal3Claims.name: (Metal3Claims(),),
}
"""The claim formats of each contract, one for each supported API version, the preferred one first."""

ALLOWED = Decision()


class AdmissionReviews:
    """Decides whether the webhook allows a change to a pool object or a claim."""

    def __init__(self, client: Client) -> None:
        """Creates a validator. `client` needs permission to list the address objects of all contracts."""
        self._client = client

    async def decide(self, request: Mapping[str, Any]) -> Decision:
        """Returns the decision for the `request` field of an AdmissionReview."""
        kind = request["kind"]["group"], request["kind"]["kind"]
        item, before = request.get("object"), request.get("oldObject")
        if form := _POOLS.get(kind):
            if item:
                return await self._review_pool_change(form, item, before)
            return await self._review_pool_deletion(form, before or {})
        if item:
            for claims in (versions[0] for versions in _CLAIMS.values()):
                if kind == (claims.claims.group, claims.claims.name):
                    return _review_claim(claims, item, before)
        return ALLOWED

    async def _review_pool_change(self, form: PoolFormat, item: Object, before: Object | None) -> Decision:
        if before and item["spec"] == before["spec"]:
            return ALLOWED  # even if the spec is invalid, finalizers and labels must stay writable
        settings, error = refusals.parse_settings(form, item)
        if settings.errors:
            error = refusals.invalid_pool_message(form, item, *settings.errors)
        if error:
            return Decision(error)
        if before:
            old, old_error = refusals.parse_settings(form, before)
            dropped_ips = (
                refusals.addresses_outside(settings, await self._list_used_addresses(form, item))
                if old != settings
                else ()
            )
            if dropped_ips and not old_error:  # ignore addresses that were already outside the pool
                dropped_ips = tuple(set(dropped_ips).difference(refusals.addresses_outside(old, dropped_ips)))
            if dropped_ips:
                return Decision(refusals.out_of_range_message(form, item, dropped_ips))
        return Decision(warnings=settings.notes)

    async def _review_pool_deletion(self, form: PoolFormat, item: Object) -> Decision:
        metadata = item["metadata"]
        if (
            not form.force_delete_annotation
            or is_moved(item)
            or form.force_delete_annotation in (metadata.get("annotations") or {})
        ):
            return ALLOWED
        used = await self._list_used_addresses(form, item)
        return Decision(refusals.blocked_deletion_message(form, item, used)) if used else ALLOWED

    async def _list_used_addresses(self, form: PoolFormat, item: Object) -> list[AddressRange]:
        """Returns the addresses of all address objects that refer to a pool."""
        namespace = item["metadata"].get("namespace", "")
        pool_key = form.key_of((namespace, item["metadata"]["name"]))
        ips = []
        for name in form.claim_finalizers:
            for claims in _CLAIMS[name]:
                try:
                    listing = await self._client.listing(
                        claims.addresses, namespace or None, keep=_strip_address
                    )
                except NotFoundError:
                    continue  # the API server does not serve this version
                for address in listing.items:
                    pool = claims.pool_of(address)
                    if (pool._replace(namespace="") if form.is_global else pool) == pool_key:
                        ips.append(claims.ip_of(address, form))
                break
        return [ip for ip in ips if ip]


def _review_claim(form: ClaimFormat, claim: Object, before: Object | None) -> Decision:
    """Rejects a claim whose new or changed annotation requests an invalid address."""
    if before and form.requested(before) == form.requested(claim):
        return ALLOWED
    try:
        refusals.parse_requested_address(form, claim)
    except ValueError as error:
        return Decision(str(error))
    return ALLOWED


def _strip_address(item: Object) -> Object:
    """Strips an address object to the fields that this module uses."""
    metadata = item["metadata"]
    return {"metadata": {"namespace": metadata["namespace"], "name": metadata["name"]}, "spec": item["spec"]}
