"""The read consistency of API requests, and the errors of a node that is cut off (node/cluster/topology.py).

A region-local replica serves a read if both the route and its queries allow that, unless the caller requests `strong`
consistency. All other reads go to the leader.
"""

from __future__ import annotations

from typing import Final

from node.api.dependencies import ApiDependencies
from node.api.requests.request import ApiRequest
from node.api.responses.problems import ApiError
from node.api.responses.replies import AnyReply, Reply, StreamReply
from node.api.route_spec import RouteSpec
from node.cluster.read_context import RegionalRequest
from node.cluster.topology import Topology
from node.coordinator.engine import ReplicaFreshness
from node.errors import ThaiyyalError, Unavailable

CONSISTENCY_HEADER: Final = "X-Thaiyyal-Consistency"
"""The header that requests `strong` consistency for all reads of a request.

Unlike the query parameter, it is not rejected by routes or releases that do not support it.
"""
_STRONG: Final = ("strong", "linearizable")


def stale_read_headers(node: ApiDependencies, stale: bool) -> bytes:
    """Return the header lines that give the age of a stale response, or nothing for a fresh one."""
    return _freshness_headers(node.engine.freshness() if stale else None)


def _freshness_headers(freshness: ReplicaFreshness | None) -> bytes:
    if freshness is None:
        return b""
    return b"X-Applied-Index: %d\r\nX-Age-Seconds: %.3f\r\n" % (freshness.applied_index, freshness.age_s)


def read_context_of(
    request: ApiRequest, route: RouteSpec, outer: RegionalRequest | None, *, is_inner: bool
) -> RegionalRequest:
    """Decide whether a request may read locally. `outer` belongs to the enclosing request. Raises `ApiError`."""
    header = request.headers.get(CONSISTENCY_HEADER)
    if header is not None and header not in _STRONG:
        raise ApiError(
            "invalid_value", f"the {CONSISTENCY_HEADER} header must be strong, got {header[:50]!r}"
        )
    requested = (
        request.rel_url.query.get("consistency", header) if request.rel_url.raw_query_string else header
    )
    if requested in _STRONG or (is_inner and not (outer is not None and outer.allows_local_read)):
        return RegionalRequest()
    return RegionalRequest(
        route.is_region_local or route.is_envelope or (requested == "stale" and route.method == "GET")
    )


def add_freshness_headers(reply: AnyReply, visit: RegionalRequest, outer: RegionalRequest | None) -> None:
    """Report the freshness of a read in the reply's headers, or pass it to the enclosing request."""
    if outer is not None:
        outer.record_read(visit.freshness)
    elif isinstance(reply, Reply | StreamReply) and b"X-Applied-Index" not in reply.headers:
        reply.headers += _freshness_headers(visit.freshness)


def add_topology_header(reply: AnyReply, topology: Topology) -> None:
    """Add the header that tells a client that this node can go silent while others continue."""
    if isinstance(reply, Reply | StreamReply) and topology.response_header not in reply.headers:
        reply.headers += topology.response_header


def check_not_cut_off(node: ApiDependencies) -> None:
    """Raise `Unavailable` if this node is cut off. Routes that report errors inside a success need this."""
    vicinity = node.watch.vicinity
    if vicinity is not None and (reason := vicinity.cut_off()):
        raise Unavailable(reason)


def with_failover_hint(error: ThaiyyalError, vicinity: Topology | None) -> ThaiyyalError:
    """Add the reason and advice to an error if this node is cut off."""
    return error if vicinity is None else vicinity.with_failover_hint(error)
