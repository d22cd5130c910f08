"""The time travel fields, which the leader computes from an execution's recording.

Each query field costs `COMPUTED_COST`, so a query can have only a few, and none in a list of unspecified length.
Mutations need no such cost, because they run sequentially.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from graphql import GraphQLArgument, GraphQLField, GraphQLInt, GraphQLList, GraphQLNonNull

from node.features.graphql.resolver.failures import Json
from node.features.graphql.resolver.fields import FieldResolver, ResolverGenerator, fetch_one
from node.features.graphql.resolver.limits import COMPUTED_COST
from node.features.graphql.resolver.operations import BODY_PREFIX, ApiOperation
from node.features.graphql.resolver.scalars import LONG
from node.features.graphql.resolver.types import GraphqlTypeRegistry

_EXCLUDED_FROM_FORECAST: Final = ("dry_run", "paused", "reason", "by", "key")


def query(types: GraphqlTypeRegistry, operations: Mapping[str, ApiOperation]) -> dict[str, GraphQLField]:
    """Return the time travel fields of `Query`, keyed by name."""
    resolver = FieldResolver(
        read=lambda _, context: _read_past_state(operations["getMoment"], context.arguments)
    )
    return {
        "moment": _past_state_field(types, operations["getMoment"], resolver),
        **{
            name: _with_computed_cost(operations[name].field()) for name in ("evaluateAtMoment", "findOrigin")
        },
        "functionStack": _with_computed_cost(operations["getFunctionStack"].field()),
    }


def execution_field(types: GraphqlTypeRegistry, operations: Mapping[str, ApiOperation]) -> GraphQLField:
    """Return the field `Execution.moment`."""
    operation = operations["getMoment"]
    resolver = FieldResolver(
        read=lambda found, context: _read_past_state(operation, context.arguments | {"id": found["id"]})
    )
    return _past_state_field(types, operation, resolver, "id")


def mutation(types: GraphqlTypeRegistry, operations: Mapping[str, ApiOperation]) -> dict[str, GraphQLField]:
    """Return the time travel fields of `Mutation`, keyed by name.

    The dry run is a separate field. Otherwise `forkExecution` would return a union, which would invalidate documents
    written for an earlier release.
    """
    fork = operations["forkExecution"]
    return {
        "forkExecution": fork.field_of(
            types.named("Execution"),
            FieldResolver(read=lambda _, context: fetch_one(fork.request(context.arguments))),
            fork.arguments(("dry_run",)),
        ),
        "forecastFork": fork.field_of(
            types.named("ForkForecast"),
            FieldResolver(
                read=lambda _, context: fetch_one(
                    fork.request(context.arguments | {f"{BODY_PREFIX}dry_run": True})
                )
            ),
            fork.arguments(_EXCLUDED_FROM_FORECAST),
            "The results that `forkExecution` would reuse and the steps that it would run. Nothing is "
            "started.",
        ),
    }


def _past_state_field(
    types: GraphqlTypeRegistry, operation: ApiOperation, resolver: FieldResolver, *without: str
) -> GraphQLField:
    """Return a `moment` field with typed `at` and `path` arguments, like the other fields. The URL has strings."""
    arguments = operation.arguments(("seq", "path", *without)) | {
        "at": GraphQLArgument(
            LONG,
            description="The `seq` of an event. Defaults to the last event that can be shown.",
            out_name="seq",
        ),
        "path": GraphQLArgument(
            GraphQLList(GraphQLNonNull(GraphQLInt)),
            description="A loop iteration, or empty for outside all loops. Defaults to the event's "
            "iteration.",
            out_name="path",
        ),
    }
    return _with_computed_cost(operation.field_of(types.named("Moment"), resolver, arguments))


def _read_past_state(operation: ApiOperation, given: Json) -> ResolverGenerator[Any]:
    seq, path = given.get("seq"), given.get("path")
    texts = {
        "seq": "last" if seq is None else seq,
        "path": None if path is None else ".".join(map(str, path)),
    }
    return fetch_one(operation.request(given | texts))


def _with_computed_cost(field: GraphQLField) -> GraphQLField:
    field.extensions["how"] = replace(field.extensions["how"], cost=COMPUTED_COST)
    return field
