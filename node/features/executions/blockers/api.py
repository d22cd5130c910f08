"""The route that lists the blockers: /v1/blockers."""

from __future__ import annotations

from typing import Final

from msgspec.structs import asdict

from node.api.openapi.schema import COUNT, TEXT, TEXT_OR_NULL, Json, object_of, ref
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.router import CHECKED_ON_LOOKUP, Route
from node.api.server import Call
from node.authorization.permissions import Permission
from node.features.executions.blockers.queries import ListBlockers

TAG: Final = "executions"
_OPTIONAL: Final = ("tenant", "workflow", "execution_id")


@Route(
    "GET /v1/blockers",
    "listBlockers",
    Permission.READ,
    {200: "Blockers"},
    problems=(503,),
    resource=CHECKED_ON_LOOKUP,
)
async def blockers(call: Call) -> AnyReply:
    """List everything that rejects new executions or keeps accepted work from starting.

    Blockers that need action come first. A caller with a role in all tenants gets the blockers of all tenants.
    """
    found = await call.call_leader(ListBlockers())
    items = [
        asdict(each) | {name: getattr(each, name) or None for name in _OPTIONAL} for each in found.blockers
    ]
    return Reply(as_json({"blockers": items, "truncated": found.is_truncated}))


SCHEMAS: Final[dict[str, Json]] = {
    "Blocker": object_of(
        {
            "code": {
                **TEXT,
                "description": "The kind of blocker. docs/operations/blocked-starts.md lists the codes.",
            },
            "text": TEXT,
            "to_change": {**TEXT, "description": "The remedy, which is often a command. It can be empty."},
            "needs_action": {
                "type": "boolean",
                "description": "False for a limit that clears automatically, or a pause that delays nothing yet.",
            },
            "tenant": {**TEXT_OR_NULL, "description": "Null if the blocker affects the whole cluster."},
            "workflow": {
                **TEXT_OR_NULL,
                "description": "Null if the blocker is not limited to one workflow.",
            },
            "waiting": {**COUNT, "description": "The number of waiting executions that the caller may read."},
            "execution_id": {**TEXT_OR_NULL, "description": "One of the executions that are affected."},
        }
    ),
    "Blockers": object_of(
        {
            "blockers": {"type": "array", "items": ref("Blocker")},
            "truncated": {
                "type": "boolean",
                "description": "True if there are more blockers than are listed.",
            },
        }
    ),
}
