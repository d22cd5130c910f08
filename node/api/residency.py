"""Keeps the requests of a tenant, and the audit reports about them, inside the regions of its partition."""

from __future__ import annotations

import asyncio
import contextlib
import random
import re
from typing import Final

from msgspec.structs import replace

from node.api.route_spec import RouteSpec
from node.authorization.caller import DEFAULT_TENANT
from node.cluster.background import NodeContext
from node.cluster.partitions.directory import DEFAULT_PARTITION, Partition
from node.cluster.partitions.local import LocalPartitions
from node.coordinator.state.audit.audit_records import CLUSTER, ReportedCall
from node.errors import OutsideRegion, Unavailable
from node.identity.sites import site_of

_REGION_URLS_MAX: Final = 8
"""The maximum number of URLs that a node names when it refuses a tenant of another region."""
DIRECTORY_WAIT_S: Final = 10.0
"""The time that a request with a body waits for the first directory after the node has started."""
_STORED_COPY_AFTER_S: Final = 3.0
"""The time after which a starting node that reaches no leader of `default` relies on its stored directory."""
_URL: Final = re.compile(r"https?://[A-Za-z0-9._~:/\[\]%-]{1,300}", re.ASCII)


def outside_region_error(partitions: LocalPartitions, partition: Partition, region: str) -> OutsideRegion:
    """Return the refusal of a node in `region`, with the URLs of the nodes that may serve the partition."""
    default = partitions.contexts.get(DEFAULT_PARTITION)
    there, urls = ("", []) if default is None else _urls_of(default, partition)
    error = OutsideRegion(
        f"the data of partition {partition.name} must stay in {', '.join(partition.within)}, and this node is "
        f"in {region or 'no region'}"
    )
    if urls:
        vars(error)["elsewhere"] = {"region": there, "addresses": urls}
        vars(error)["what_to_do"] = f"Send the request to region {there} ({', '.join(urls[:2])})."
    else:
        vars(error)["what_to_do"] = "This node reaches no node in those regions. Check that they are running."
    return error


def _urls_of(node: NodeContext, partition: Partition) -> tuple[str, list[str]]:
    """Return the best region for the partition's requests, and its URLs in random order.

    Only nodes with the voter role are named, because clients send their credentials there. A public URL that this node
    has too belongs to a global proxy, and does not select a region.
    """
    scheme, own = "https" if node.api_uses_tls else "http", node.api_url()
    public: dict[str, set[str]] = {}
    direct: dict[str, set[str]] = {}
    for peer in node.discovery.live():
        meta, site = peer.meta, site_of(peer.meta.labels)
        if "voter" in meta.roles and not site.is_witness and partition.allows(site.region):
            if meta.public_url != own and _URL.fullmatch(meta.public_url):
                public.setdefault(site.region, set()).add(meta.public_url)
            if _URL.fullmatch(url := f"{scheme}://{meta.api_address}"):
                direct.setdefault(site.region, set()).add(url)
    region = min(public.keys() | direct.keys(), key=lambda name: (name != partition.home, name), default="")
    urls = list(public.get(region) or direct.get(region) or ())
    return region, random.sample(urls, min(len(urls), _REGION_URLS_MAX))


class DirectoryGate:
    """Delays the requests that reach a node before it has compared its directory with the leader's."""

    def __init__(self, partitions: LocalPartitions) -> None:
        self._partitions = partitions
        self._stored_copy_at: float | None = None

    async def wait(self, tenant: str, *, has_body: bool) -> None:
        """Wait until the tenant's partition is known. Raises `Unavailable`.

        A body is never passed to `default` on the strength of a stored copy, because the tenant may have left for a
        partition in other regions. Other requests soon use that copy, so that they work while `default` is down.

        A node whose cluster had no partitions waits only if it knows a leader, which then responds at once.
        """
        partitions, now = self._partitions, asyncio.get_running_loop().time()
        if partitions.is_confirmed or tenant == DEFAULT_TENANT:
            return
        if partitions.was_unpartitioned:
            default, has_body = partitions.contexts.get(DEFAULT_PARTITION), False
            if default is None or default.watch.leader_id is None:
                return
        if self._stored_copy_at is None:
            self._stored_copy_at = now + _STORED_COPY_AFTER_S
        is_required = has_body and partitions.directory.placement_of(tenant).partition == DEFAULT_PARTITION
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout_at(now + DIRECTORY_WAIT_S if is_required else self._stored_copy_at):
                while not partitions.is_confirmed:
                    await partitions.changed.wait()
        if is_required and not partitions.is_confirmed:
            raise Unavailable(
                "this node has not reached a leader since it started, so it does not know where the tenant's "
                "data belongs; the request was not accepted"
            )


def confine_report(
    partitions: LocalPartitions, report: ReportedCall, route: RouteSpec, tenant: str | None
) -> ReportedCall:
    """Return a report that any region may store. The call concerns `tenant`, or else the caller's tenant.

    The path and the request ID can hold the data of a tenant that stays in its regions. If authentication has failed,
    the call may concern any tenant.
    """
    if route.scope != "tenant":
        return report
    directory, tenant = partitions.directory, tenant or report.caller.tenant
    restricted = {name for name, partition in directory.partitions.items() if partition.within}
    if directory.placement_of(tenant).partition in restricted or (restricted and tenant in ("", CLUSTER)):
        return replace(report, caller=replace(report.caller, request_id=""), target="")
    return report
