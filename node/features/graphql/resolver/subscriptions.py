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
        "The cluster's position before any other field of this query was read. Subscribe to `changes` after "
        "this cursor to miss no change."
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
            "Changes to the selected data. The first message is sent immediately.\n\nEquivalent to `GET "
            "/v1/changes`. Requires the permission `executions:read`.",
            {
                "after": GraphQLArgument(
                    GraphQLString,
                    description="`changesCursor`, or the `cursor` of a message from any node. By default, "
                    "the subscription starts now.",
                ),
                "workflow": GraphQLArgument(
                    GraphQLString, description="Only this workflow, its executions and its dead letters."
                ),
            },
        ),
        "events": field_of(
            GraphQLNonNull(types.named("Event")),
            _IDENTITY,
            "Every event of an execution, without gaps, until it ends.\n\nEquivalent to `GET "
            "/v1/executions/{id}/events`. Requires the permission `executions:read`.",
            {
                "execution": execution,
                "after": GraphQLArgument(LONG, description="Only events with a greater `seq`."),
            },
        ),
        "logs": field_of(
            GraphQLNonNull(types.named("LogLine")),
            _IDENTITY,
            "Every line that the steps of an execution print and log, until it ends.\n\nEquivalent to `GET "
            "/v1/executions/{id}/logs/live`. Requires the permission `executions:read`.",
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
            GraphQLNonNull(GraphQLString), FieldResolver("cursor"), "The cursor to resume from, on any node."
        ),
        "missed": field_of(
            GraphQLNonNull(GraphQLBoolean),
            FieldResolver("missed"),
            "Whether changes before this message were missed. If so, query the data that you display again, "
            "once.",
        ),
        "executions": _changed_objects_field(
            relations, relations.execution, "executions", "Executions that have started or changed."
        ),
        "deadLetters": _changed_objects_field(
            relations, relations.dead_letter, "dead_letters", "Dead letters that are new or have changed."
        ),
        "deadLettersGone": field_of(
            ids, FieldResolver("dead_letters_gone"), "Dead letters that are no longer waiting."
        ),
        "workflows": _changed_objects_field(
            relations, relations.workflow, "workflows", "Workflows whose versions or labels have changed."
        ),
        "workflowsGone": field_of(ids, FieldResolver("workflows_gone"), "Workflows that were deleted."),
    }
    for name, operation in POLLED_FIELDS.items():
        fields[name] = _polled_field(name, operations[operation].field())
    description = (
        "The latest state of everything that has changed since the previous message. Never older than "
        "`cursor`."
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
        "The complete list if any selected field has changed; otherwise null. Requires `cluster:read`."
    )
    return field_of(listed.type, FieldResolver(read=read), description)
