"""The fields of `Subscription`.

The node follows the streams. This module resolves each message from the `ChangeBatch`, event or log line that the node
provides.
"""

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

from node.features.graphql.resolver.failures import GraphqlFailure, Json
from node.features.graphql.resolver.fields import (
    FieldResolver,
    ResolverContext,
    ResolverGenerator,
    fetch_one,
    field_of,
)
from node.features.graphql.resolver.messages import CURSOR_OPERATION, OperationRequest
from node.features.graphql.resolver.operations import ApiOperation
from node.features.graphql.resolver.relations import SchemaRelations
from node.features.graphql.resolver.scalars import LONG
from node.features.graphql.resolver.types import GraphqlTypeRegistry

CHANGE_LIST_SIZE: Final = 100
"""The assumed length of a list of changed objects, for the cost. A message holds as many as the limit allows."""
POLLED_FIELDS: Final = {"queues": "listQueues", "members": "listMembers"}
"""The fields that are polled because the Raft log does not record them, with their operations."""

_IDENTITY: Final = FieldResolver(get=lambda found, _: found)


def cursor_field() -> GraphQLField:
    """Return the field `Query.changesCursor`."""

    def read(_: Any, context: ResolverContext) -> ResolverGenerator[Any]:
        return (yield from fetch_one(OperationRequest(CURSOR_OPERATION)))["cursor"]

    description = (
        "Where the cluster was before anything else of this query was read: subscribe to `changes` after it, and "
        "nothing falls between the two."
    )
    return field_of(GraphQLString, FieldResolver(read=read, is_first=True), description)


def subscription(
    types: GraphqlTypeRegistry, operations: Mapping[str, ApiOperation], relations: SchemaRelations
) -> GraphQLObjectType:
    """Return the `Subscription` type."""
    execution = GraphQLArgument(GraphQLNonNull(GraphQLID))
    fields = {
        "changes": field_of(
            GraphQLNonNull(_changes(types, operations, relations)),
            _IDENTITY,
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
            _IDENTITY,
            "Every event of an execution, without gaps, until it has ended.\n\n"
            "As `GET /v1/executions/{id}/events`, with the permission `executions:read`.",
            {
                "execution": execution,
                "after": GraphQLArgument(LONG, description="Only events with a greater `seq`."),
            },
        ),
        "logs": field_of(
            GraphQLNonNull(types.named("LogLine")),
            _IDENTITY,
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


def _changes(
    types: GraphqlTypeRegistry, operations: Mapping[str, ApiOperation], relations: SchemaRelations
) -> GraphQLObjectType:
    ids = GraphQLNonNull(GraphQLList(GraphQLNonNull(GraphQLID)))
    fields = {
        "cursor": field_of(
            GraphQLNonNull(GraphQLString), FieldResolver("cursor"), "Go on after this, at any node."
        ),
        "missed": field_of(
            GraphQLNonNull(GraphQLBoolean),
            FieldResolver("missed"),
            "Changes before this message are not told: ask for what you show again, once.",
        ),
        "executions": _changed_objects_field(
            relations, relations.execution, "executions", "Those that have begun or changed."
        ),
        "deadLetters": _changed_objects_field(
            relations, relations.dead_letter, "dead_letters", "Those that are new or have changed."
        ),
        "deadLettersGone": field_of(ids, FieldResolver("dead_letters_gone"), "Those that wait no more."),
        "workflows": _changed_objects_field(
            relations, relations.workflow, "workflows", "Those whose versions or labels have changed."
        ),
        "workflowsGone": field_of(ids, FieldResolver("workflows_gone"), "Those that were deleted."),
    }
    for name, operation in POLLED_FIELDS.items():
        fields[name] = _polled_field(name, operations[operation].field())
    description = (
        "The newest state of everything that has changed since the message before; never older than `cursor`."
    )
    return types.object("Changes", fields, description)


def _changed_objects_field(
    relations: SchemaRelations, kind: GraphQLObjectType, prop: str, description: str
) -> GraphQLField:
    def read(batch: Json, context: ResolverContext) -> ResolverGenerator[list[Json]]:
        """Fetch the changed objects. One that was deleted in the meantime is skipped, and a later message may report
        it.
        """
        selection = context.selected.selection_for(kind.name)
        responses = yield [relations.request_factories[kind.name](id, selection) for id in batch[prop]]
        failures = [each for each in responses if isinstance(each, GraphqlFailure)]
        context.omitted += [each for each in failures if each.code != "not_found"]
        return [each for each in responses if not isinstance(each, GraphqlFailure)]

    return field_of(
        GraphQLNonNull(GraphQLList(GraphQLNonNull(kind))),
        FieldResolver(read=read, size=lambda _: CHANGE_LIST_SIZE),
        description,
    )


def _polled_field(name: str, listed: GraphQLField) -> GraphQLField:
    def read(batch: Json, context: ResolverContext) -> ResolverGenerator[Any]:
        return (yield from listed.extensions["how"].read(None, context)) if name in batch["looks"] else None

    description = (
        "All of them, when something that is selected has changed; else null. It needs `cluster:read`."
    )
    return field_of(listed.type, FieldResolver(read=read), description)
