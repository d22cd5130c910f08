"""Makes the schema an Apollo Federation subgraph, with executions and workflows as entities, and prints its SDL."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from graphql import (
    DirectiveLocation,
    GraphQLArgument,
    GraphQLDirective,
    GraphQLField,
    GraphQLList,
    GraphQLNonNull,
    GraphQLScalarType,
    GraphQLSchema,
    GraphQLString,
    GraphQLUnionType,
    print_schema,
)

from node.features.graphql.resolver.failures import GraphqlFailure, Json
from node.features.graphql.resolver.fields import (
    TYPE,
    FieldResolver,
    ResolverContext,
    ResolverGenerator,
    field_of,
)
from node.features.graphql.resolver.relations import SchemaRelations
from node.features.graphql.resolver.types import GraphqlTypeRegistry

_VERSION: Final = "https://specs.apollo.dev/federation/v2.9"  # some routers reject later versions
_ENTITIES: Final = ("Execution", "Workflow")

_HEAD: Final = f"""\
schema @link(url: "{_VERSION}", import: ["@key", "@shareable"]) {{
  query: Query
  mutation: Mutation
  subscription: Subscription
}}
"""


def directives() -> list[GraphQLDirective]:
    """Define the directives that the SDL uses, so that tools without federation support can read it."""
    imports = GraphQLList(GraphQLScalarType("link__Import"))
    fields = GraphQLNonNull(GraphQLScalarType("federation__FieldSet"))
    on_types = [DirectiveLocation.OBJECT, DirectiveLocation.INTERFACE]
    link = {"url": GraphQLArgument(GraphQLNonNull(GraphQLString)), "import": GraphQLArgument(imports)}
    return [
        GraphQLDirective("link", [DirectiveLocation.SCHEMA], link, is_repeatable=True),
        GraphQLDirective("key", on_types, {"fields": GraphQLArgument(fields)}, is_repeatable=True),
        GraphQLDirective(
            "shareable", [DirectiveLocation.OBJECT, DirectiveLocation.FIELD_DEFINITION], is_repeatable=True
        ),
    ]


def query(
    types: GraphqlTypeRegistry, relations: SchemaRelations, text: Callable[[], str]
) -> dict[str, GraphQLField]:
    """Return the `Query` fields that a federation router uses."""

    def read(_: Any, context: ResolverContext) -> ResolverGenerator[list[Any]]:
        entities = [_entity(each) for each in context.arguments["representations"]]
        responses = yield [
            relations.request_factories[kind](id, context.selected.selection_for(kind))
            for kind, id in entities
        ]
        return [
            {**found, TYPE: kind}
            if not isinstance(found, GraphqlFailure)
            else None
            if found.code == "not_found"
            else found
            for (kind, _), found in zip(entities, responses, strict=True)
        ]

    service = types.object("_Service", {"sdl": field_of(GraphQLString, FieldResolver(get=lambda *_: text()))})
    representations = GraphQLNonNull(GraphQLList(GraphQLNonNull(GraphQLScalarType("_Any"))))
    return {
        "_service": field_of(GraphQLNonNull(service), FieldResolver(get=lambda *_: {})),
        "_entities": field_of(
            GraphQLNonNull(
                GraphQLList(GraphQLUnionType("_Entity", [relations.execution, relations.workflow]))
            ),
            FieldResolver(read=read, size=lambda given: len(given["representations"])),
            arguments={"representations": GraphQLArgument(representations)},
        ),
    }


def _entity(given: Json) -> tuple[str, str]:
    """Return the type name and id of an entity representation. Raises `GraphqlFailure`."""
    if (
        not isinstance(given, dict)
        or given.get(TYPE) not in _ENTITIES
        or not isinstance(given.get("id"), str)
    ):
        raise GraphqlFailure(
            "invalid_value",
            f"representations: each must have an `id` and the `__typename` {' or '.join(_ENTITIES)}",
            "Compose the supergraph from this node's schema.",
        )
    return given[TYPE], given["id"]


def print_sdl(schema: GraphQLSchema) -> str:
    """Return the SDL, as in `schema.graphql`. Applied directives are added here, because graphql-core omits them."""
    text = print_schema(schema)
    uses = {f"type {name} implements Node": '@key(fields: "id")' for name in _ENTITIES}
    for head, directive in (uses | {"type PageInfo": "@shareable"}).items():
        text = text.replace(f"\n{head} {{", f"\n{head} {directive} {{")
    return f"{_HEAD}\n{text}\n"
