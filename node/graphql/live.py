"""The fields of `Subscription`. The node follows the streams; here each of their messages is resolved, of what the node
has for it: `News`, an event, a line."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from graphql import (
    GraphQLArgument,
    GraphQLBoolean,
    GraphQLField,
    GraphQLID,
    GraphQLList,
    GraphQLNonNull,
    GraphQLObjectType,
    GraphQLString,
)

from node.graphql.failures import Failure, Json
from node.graphql.fields import Asking, How, Reading, field_of, one
from node.graphql.links import Links
from node.graphql.messages import CURSOR, Request
from node.graphql.operations import Operation
from node.graphql.scalars import LONG
from node.graphql.types import Types

THINGS: Final = 100
"""What the cost takes a list of changed things for; a message has as many as fit into the limit."""
LOOKED_AT: Final = {"queues": "listQueues", "members": "listMembers"}
"""What the log does not have."""

_ITSELF: Final = How(get=lambda found, _: found)


def cursor_field() -> GraphQLField:
    """`Query.changesCursor`."""

    def read(_: Any, asking: Asking) -> Reading[Any]:
        return (yield from one(Request(CURSOR)))["cursor"]

    about = (
        "Where the cluster was before anything else of this query was read: subscribe to `changes` after it, and "
        "nothing falls between the two."
    )
    return field_of(GraphQLString, How(read=read, is_first=True), about)


def subscription(types: Types, operations: Mapping[str, Operation], links: Links) -> GraphQLObjectType:
    """The type."""
    execution = GraphQLArgument(GraphQLNonNull(GraphQLID))
    fields = {
        "changes": field_of(
            GraphQLNonNull(_changes(types, operations, links)),
            _ITSELF,
            "What has changed, of what is selected. The first message comes at once.\n\n"
            "As `GET /v1/changes`, with the permission `executions:read`.",
            {
                "after": GraphQLArgument(
                    GraphQLString,
                    description="`changesCursor`, or the `cursor` of a message, of any node. Without it: from now on.",
                ),
                "workflow": GraphQLArgument(
                    GraphQLString, description="Only this workflow, its executions and its dead letters."
                ),
            },
        ),
        "events": field_of(
            GraphQLNonNull(types.named("Event")),
            _ITSELF,
            "Every event of an execution, without gaps, until it has ended.\n\n"
            "As `GET /v1/executions/{id}/events`, with the permission `executions:read`.",
            {
                "execution": execution,
                "after": GraphQLArgument(LONG, description="Only events with a greater `seq`."),
            },
        ),
        "logs": field_of(
            GraphQLNonNull(types.named("LogLine")),
            _ITSELF,
            "Every line that the steps of an execution print and log, until it has ended.\n\n"
            "As `GET /v1/executions/{id}/logs/live`, with the permission `executions:read`.",
            {
                "execution": execution,
                "step": GraphQLArgument(GraphQLString, description="Only lines of this step."),
                "after": GraphQLArgument(GraphQLString, description="`extensions.cursor` of a message."),
            },
        ),
    }
    return types.object("Subscription", fields)


def _changes(types: Types, operations: Mapping[str, Operation], links: Links) -> GraphQLObjectType:
    ids = GraphQLNonNull(GraphQLList(GraphQLNonNull(GraphQLID)))
    fields = {
        "cursor": field_of(GraphQLNonNull(GraphQLString), How("cursor"), "Go on after this, at any node."),
        "missed": field_of(
            GraphQLNonNull(GraphQLBoolean),
            How("missed"),
            "Changes before this message are not told: ask for what you show again, once.",
        ),
        "executions": _things(links, links.execution, "executions", "Those that have begun or changed."),
        "deadLetters": _things(links, links.letter, "dead_letters", "Those that are new or have changed."),
        "deadLettersGone": field_of(ids, How("dead_letters_gone"), "Those that wait no more."),
        "workflows": _things(
            links, links.workflow, "workflows", "Those whose versions or labels have changed."
        ),
        "workflowsGone": field_of(ids, How("workflows_gone"), "Those that were deleted."),
    }
    for name, operation in LOOKED_AT.items():
        fields[name] = _looked_at(name, operations[operation].field())
    about = (
        "The newest state of everything that has changed since the message before; never older than `cursor`."
    )
    return types.object("Changes", fields, about)


def _things(links: Links, kind: GraphQLObjectType, prop: str, about: str) -> GraphQLField:
    def read(news: Json, asking: Asking) -> Reading[list[Json]]:
        """What has gone meanwhile is in a later message, if at all."""
        chosen = asking.selected.of(kind.name)
        answers = yield [links.asks[kind.name](id, chosen) for id in news[prop]]
        failures = [each for each in answers if isinstance(each, Failure)]
        asking.left_out += [each for each in failures if each.code != "not_found"]
        return [each for each in answers if not isinstance(each, Failure)]

    return field_of(
        GraphQLNonNull(GraphQLList(GraphQLNonNull(kind))), How(read=read, size=lambda _: THINGS), about
    )


def _looked_at(name: str, listed: GraphQLField) -> GraphQLField:
    def read(news: Json, asking: Asking) -> Reading[Any]:
        return (yield from listed.extensions["how"].read(None, asking)) if name in news["looks"] else None

    about = "All of them, when something that is selected has changed; else null. It needs `cluster:read`."
    return field_of(listed.type, How(read=read), about)
