"""Fields that the leader computes from a recording. Those of a query cost `COMPUTED_COST`, so that it has a few of
them, and none in a list whose length it does not say; mutations run one after the other."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from graphql import GraphQLArgument, GraphQLField, GraphQLInt, GraphQLList, GraphQLNonNull

from node.graphql.failures import Json
from node.graphql.fields import How, Reading, one
from node.graphql.limits import COMPUTED_COST
from node.graphql.operations import IN_BODY, Operation
from node.graphql.scalars import LONG
from node.graphql.types import Types

_NOT_OF_A_FORECAST: Final = ("dry_run", "paused", "reason", "by", "key")


def query(types: Types, operations: Mapping[str, Operation]) -> dict[str, GraphQLField]:
    """Of `Query`, by name."""
    how = How(read=lambda _, asking: _read_moment(operations["getMoment"], asking.arguments))
    return {
        "moment": _moment(types, operations["getMoment"], how),
        **{name: _priced(operations[name].field()) for name in ("evaluateAtMoment", "findOrigin")},
    }


def of_execution(types: Types, operations: Mapping[str, Operation]) -> GraphQLField:
    """`Execution.moment`."""
    operation = operations["getMoment"]
    how = How(read=lambda found, asking: _read_moment(operation, asking.arguments | {"id": found["id"]}))
    return _moment(types, operation, how, "id")


def mutation(types: Types, operations: Mapping[str, Operation]) -> dict[str, GraphQLField]:
    """Of `Mutation`, by name. A dry run has a field of its own: with it `forkExecution` would give a union, and
    documents that were written for an earlier release would not be valid."""
    fork = operations["forkExecution"]
    return {
        "forkExecution": fork.field_of(
            types.named("Execution"),
            How(read=lambda _, asking: one(fork.request(asking.arguments))),
            fork.arguments(("dry_run",)),
        ),
        "forecastFork": fork.field_of(
            types.named("ForkForecast"),
            How(read=lambda _, asking: one(fork.request(asking.arguments | {f"{IN_BODY}dry_run": True}))),
            fork.arguments(_NOT_OF_A_FORECAST),
            "What `forkExecution` would keep and run; nothing is started.",
        ),
    }


def _moment(types: Types, operation: Operation, how: How, *without: str) -> GraphQLField:
    """With `at` and `path` as the others take them: in an address they are texts."""
    arguments = operation.arguments(("seq", "path", *without)) | {
        "at": GraphQLArgument(
            LONG, description="The `seq` of an event. Without it, the last that can be shown.", out_name="seq"
        ),
        "path": GraphQLArgument(
            GraphQLList(GraphQLNonNull(GraphQLInt)),
            description="A round of a loop; empty: outside all loops. Without it, that of the event.",
            out_name="path",
        ),
    }
    return _priced(operation.field_of(types.named("Moment"), how, arguments))


def _read_moment(operation: Operation, given: Json) -> Reading[Any]:
    seq, path = given.get("seq"), given.get("path")
    texts = {
        "seq": "last" if seq is None else seq,
        "path": None if path is None else ".".join(map(str, path)),
    }
    return one(operation.request(given | texts))


def _priced(field: GraphQLField) -> GraphQLField:
    field.extensions["how"] = replace(field.extensions["how"], cost=COMPUTED_COST)
    return field
