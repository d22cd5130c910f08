"""The API in a cluster of several regions: who answers a read, and what a region says that is cut off.

A route that says `is_near` is answered by a replica of this region, as far as its questions say so too, unless the
caller asks for `strong`. Whatever another route reads, it reads at the leader.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from node.api.problems import ApiError, invalid_query
from node.api.replies import AnyReply, Reply, StreamReply
from node.caller import current_caller
from node.cluster.near.vicinity import Vicinity
from node.cluster.near.visit import Visit
from node.coordinator.engine import Freshness
from node.errors import NotLeader, OutcomeUnknown, ThaiyyalError, Unavailable

if TYPE_CHECKING:
    from node.api.router import Route
    from node.api.server import ApiRequest, Call

CONSISTENCY: Final = "X-Thaiyyal-Consistency"
"""`strong` for all that a request reads: routes without the parameter and earlier releases pass over it."""
_STRONG: Final = ("strong", "linearizable")
_OUT_OF_REACH: Final = (Unavailable.code, NotLeader.code, OutcomeUnknown.code)


def is_stale(query: dict[str, str]) -> bool:
    """`?consistency=stale`: from this node's replica as it is. Raises ApiError for what is no consistency."""
    text = query.get("consistency", "strong")
    if text not in (*_STRONG, "stale"):
        raise invalid_query("consistency", f"must be strong (or linearizable) or stale, got {text[:50]!r}")
    return text == "stale"


def check_strong(text: str) -> None:
    """Of a route that knows no other consistency. Raises ApiError."""
    if text not in _STRONG:
        raise invalid_query("consistency", f"must be strong (or linearizable) here, got {text[:50]!r}")


def stale_lines(call: Call, stale: bool) -> bytes:
    """How far the replica was that a stale answer is from; nothing where the answer is fresh."""
    return _lines(call.node.engine.freshness() if stale else None)


def _lines(freshness: Freshness | None) -> bytes:
    if freshness is None:
        return b""
    return b"X-Applied-Index: %d\r\nX-Age-Seconds: %.3f\r\n" % (freshness.applied_index, freshness.age_s)


def visit_of(request: ApiRequest, route: Route, outer: Visit | None, *, is_inner: bool) -> Visit:
    """`outer`: of the request that has carried this one. Raises ApiError."""
    said = request.headers.get(CONSISTENCY)
    if said is not None and said not in _STRONG:
        raise ApiError("invalid_value", f"the header {CONSISTENCY} takes strong, got {said[:50]!r}")
    asked = request.rel_url.query.get("consistency", said) if request.rel_url.raw_query_string else said
    if asked in _STRONG or (is_inner and not (outer is not None and outer.is_near)):
        return Visit()
    return Visit(route.is_near or route.is_envelope or (asked == "stale" and route.method == "GET"))


def tell_freshness(reply: AnyReply, visit: Visit, outer: Visit | None) -> None:
    """In the headers of an answer, and of the one that carries it."""
    if outer is not None:
        outer.read_at(visit.freshness)
    elif isinstance(reply, Reply | StreamReply) and b"X-Applied-Index" not in reply.headers:
        reply.headers += _lines(visit.freshness)


def tell_region(reply: AnyReply, region: str) -> None:
    """By this a client knows that its node may fall silent while others go on."""
    if isinstance(reply, Reply | StreamReply) and b"X-Thaiyyal-Region" not in reply.headers:
        reply.headers += b"X-Thaiyyal-Region: %b\r\n" % region.encode()


def check_reach(call: Call) -> None:
    """For a call that would tell its refusals inside of a success. Raises Unavailable where this node is cut off."""
    vicinity = call.node.watch.vicinity
    if vicinity is not None and (reason := vicinity.cut_off()):
        raise Unavailable(reason)


def with_elsewhere(error: ThaiyyalError, vicinity: Vicinity | None) -> ThaiyyalError:
    """As a node tells it that is cut off: with the reason, and to whoever has logged in with where to go."""
    if vicinity is None or error.code not in _OUT_OF_REACH or not (reason := vicinity.cut_off()):
        return error
    text = error.message if " is cut off: " in error.message else f"{reason} ({error.message})"
    told = Unavailable(text) if error.definite else OutcomeUnknown(text)
    caller, elsewhere = current_caller(), vicinity.elsewhere()
    if elsewhere is not None:
        under = "" if error.definite else ", under the same idempotency key"
        advice = f"Send it to region {elsewhere.region}" if elsewhere.region else "Send it to another node"
        if caller is not None and caller.subject != "anonymous":
            advice += f" ({', '.join(elsewhere.addresses[:2])})"
            vars(told)["elsewhere"] = elsewhere._asdict()
        vars(told)["what_to_do"] = f"{advice}{under}, or repeat it here when the region is back."
    return told
