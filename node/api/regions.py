"""The API in a cluster of several regions: who answers a read, and what a region says that is cut off.

A route that says `is_near` is answered by a replica of this region, as far as its questions say so too, unless the
caller asks for `strong`. Whatever another route reads, it reads at the leader.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.api.responses.problems import ApiError, invalid_query
from node.api.responses.replies import AnyReply, Reply, StreamReply
from node.caller import current_caller
from node.cluster.local_reads.request_context import RegionalRequest
from node.cluster.local_reads.topology import RegionTopology
from node.coordinator.engine import ReplicaFreshness
from node.errors import NotLeader, OutcomeUnknown, ThaiyyalError, Unavailable

if TYPE_CHECKING:
    from node.api.router import Route
    from node.api.server import ApiRequest, Call

CONSISTENCY_HEADER: Final = "X-Thaiyyal-Consistency"
"""`strong` for all that a request reads: routes without the parameter and earlier releases pass over it."""
_STRONG: Final = ("strong", "linearizable")
_LEADER_UNREACHABLE_CODES: Final = (Unavailable.code, NotLeader.code, OutcomeUnknown.code)


def is_stale_read(query: dict[str, str]) -> bool:
    """`?consistency=stale`: from this node's replica as it is. Raises ApiError for what is no consistency."""
    text = query.get("consistency", "strong")
    if text not in (*_STRONG, "stale"):
        raise invalid_query("consistency", f"must be strong (or linearizable) or stale, got {text[:50]!r}")
    return text == "stale"


def check_strong(text: str) -> None:
    """Of a route that knows no other consistency. Raises ApiError."""
    if text not in _STRONG:
        raise invalid_query("consistency", f"must be strong (or linearizable) here, got {text[:50]!r}")


def stale_read_headers(call: Call, stale: bool) -> bytes:
    """How far the replica was that a stale answer is from; nothing where the answer is fresh."""
    return _freshness_headers(call.node.engine.freshness() if stale else None)


def _freshness_headers(freshness: ReplicaFreshness | None) -> bytes:
    if freshness is None:
        return b""
    return b"X-Applied-Index: %d\r\nX-Age-Seconds: %.3f\r\n" % (freshness.applied_index, freshness.age_s)


def read_context_of(
    request: ApiRequest, route: Route, outer: RegionalRequest | None, *, is_inner: bool
) -> RegionalRequest:
    """`outer`: of the request that has carried this one. Raises ApiError."""
    header = request.headers.get(CONSISTENCY_HEADER)
    if header is not None and header not in _STRONG:
        raise ApiError("invalid_value", f"the header {CONSISTENCY_HEADER} takes strong, got {header[:50]!r}")
    requested = (
        request.rel_url.query.get("consistency", header) if request.rel_url.raw_query_string else header
    )
    if requested in _STRONG or (is_inner and not (outer is not None and outer.is_near)):
        return RegionalRequest()
    return RegionalRequest(
        route.is_region_local or route.is_envelope or (requested == "stale" and route.method == "GET")
    )


def add_freshness_headers(reply: AnyReply, visit: RegionalRequest, outer: RegionalRequest | None) -> None:
    """In the headers of an answer, and of the one that carries it."""
    if outer is not None:
        outer.record_read(visit.freshness)
    elif isinstance(reply, Reply | StreamReply) and b"X-Applied-Index" not in reply.headers:
        reply.headers += _freshness_headers(visit.freshness)


def add_region_header(reply: AnyReply, region: str) -> None:
    """By this a client knows that its node may fall silent while others go on."""
    if isinstance(reply, Reply | StreamReply) and b"X-Thaiyyal-Region" not in reply.headers:
        reply.headers += b"X-Thaiyyal-Region: %b\r\n" % region.encode()


def check_not_cut_off(call: Call) -> None:
    """For a call that would tell its refusals inside of a success. Raises Unavailable where this node is cut off."""
    vicinity = call.node.watch.vicinity
    if vicinity is not None and (reason := vicinity.cut_off()):
        raise Unavailable(reason)


def with_failover_hint(error: ThaiyyalError, vicinity: RegionTopology | None) -> ThaiyyalError:
    """As a node tells it that is cut off: with the reason, and to whoever has logged in with where to go."""
    if vicinity is None or error.code not in _LEADER_UNREACHABLE_CODES or not (reason := vicinity.cut_off()):
        return error
    text = error.message if " is cut off: " in error.message else f"{reason} ({error.message})"
    result = Unavailable(text) if error.definite else OutcomeUnknown(text)
    caller, elsewhere = current_caller(), vicinity.failover_region()
    if elsewhere is not None:
        key_advice = "" if error.definite else ", under the same idempotency key"
        advice = f"Send it to region {elsewhere.region}" if elsewhere.region else "Send it to another node"
        if caller is not None and caller.subject != "anonymous":
            advice += f" ({', '.join(elsewhere.addresses[:2])})"
            vars(result)["elsewhere"] = elsewhere._asdict()
        vars(result)["what_to_do"] = f"{advice}{key_advice}, or repeat it here when the region is back."
    return result
