"""Builds the GraphQL schema from an OpenAPI document."""

from __future__ import annotations

from functools import cache

from graphql import GraphQLField, GraphQLSchema, specified_directives

from node.features.graphql.resolver import federation, subscriptions, time_travel
from node.features.graphql.resolver.failures import Json
from node.features.graphql.resolver.operations import operations_of
from node.features.graphql.resolver.pagination import PAGED, RelayConnections
from node.features.graphql.resolver.relations import SchemaRelations
from node.features.graphql.resolver.types import GraphqlTypeRegistry


def schema_of(document: Json) -> GraphQLSchema:
    """Return the GraphQL schema. Raises `ValueError` on a name collision."""
    types = GraphqlTypeRegistry(document["components"]["schemas"])
    operations = operations_of(document, types)
    connections = RelayConnections(types)
    schema_relations = SchemaRelations(types, operations, connections)
    custom_fields = schema_relations.query() | time_travel.query(types, operations)
    types.fields["Execution"]["moment"] = time_travel.execution_field(types, operations)
    roots: dict[bool, dict[str, GraphQLField]] = {True: {}, False: {}}
    for operation in sorted(operations.values(), key=lambda each: each.name):
        fields, name = roots[operation.is_query], operation.field_name
        if name in fields:
            raise ValueError(f"two operations would be the field {name}: give one another name in names.py")
        if operation.is_query and name in custom_fields:
            fields[name] = custom_fields[name]
        else:
            fields[name] = connections.field(operation) if operation.name in PAGED else operation.field()
    roots[False]["registerWorkflow"].type = schema_relations.version
    roots[False] |= time_travel.mutation(types, operations)
    query = dict(
        sorted((roots[True] | custom_fields | {"changesCursor": subscriptions.cursor_field()}).items())
    )
    query |= federation.query(types, schema_relations, cache(lambda: federation.print_sdl(schema)))
    schema = GraphQLSchema(
        types.object("Query", query),
        types.object("Mutation", dict(sorted(roots[False].items()))),
        subscriptions.subscription(types, operations, schema_relations),
        directives=[*specified_directives, *federation.directives()],
    )
    # Sort by name, so that adding a type does not reorder the others in the SDL.
    schema.type_map = dict(sorted(schema.type_map.items()))
    return schema
