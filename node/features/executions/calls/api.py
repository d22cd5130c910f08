"""The route /v1/executions/{id}/calls."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta
from msgspec.structs import replace

from node.api.call import Call
from node.api.requests.query_parameters import Limit
from node.api.requests.short_ids import execution_id_of
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.authorization.permissions import Permission
from node.features.executions.calls.queries import CallPage, ListCalls
from node.language.codec import encode
from node.schema.json_fields import Doc
from node.values.references import fields_of

TAG: Final = "executions"

_ITEM: Final = encode("item")


@Route(
    "GET /v1/executions/{id}/calls",
    "listCalls",
    Permission.READ,
    problems=(400, 404, 409, 503),
    resource=CHECKED_ON_LOOKUP,
    is_region_local=True,
)
async def list_calls(
    call: Call,
    *,
    after: Annotated[
        Annotated[int, Meta(ge=0, le=2**31 - 1)] | None, Doc("Return only calls with a greater `number`.")
    ] = None,
    limit: Limit = 100,
    values: Annotated[bool, Doc("Include arguments and results. Defaults to true.")] = True,
) -> CallPage:
    """List the calls that the function of a code workflow has made.

    Calls are listed oldest first. Pass `next_after` as `after` to get the next page. A page with large values has fewer
    calls than `limit`. An execution of a graph workflow has no calls.
    """
    first = 0 if after is None else after + 1
    page = await call.call_leader(ListCalls(await execution_id_of(call), first, limit, values))
    return replace(
        page, calls=[replace(each, arguments=_arguments_in(each.arguments)) for each in page.calls]
    )


def _arguments_in(item: bytes | None) -> bytes | None:
    """Return the arguments in a decrypted loop item. A mask or a payload reference is returned unchanged."""
    return item and dict(fields_of(item) or ()).get(_ITEM, item)
