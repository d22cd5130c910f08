"""The schema of an OpenAPI document."""

from __future__ import annotations

from functools import cache

from graphql import GraphQLField, GraphQLSchema, specified_directives

from node.graphql import federation, live, moments
from node.graphql.failures import Json
from node.graphql.links import Links
from node.graphql.operations import operations_of
from node.graphql.paging import PAGED, Connections
from node.graphql.types import Types


def schema_of(document: Json) -> GraphQLSchema:
    """Raises ValueError where two things would have one name."""
    types = Types(document["components"]["schemas"])
    operations = operations_of(document, types)
    connections = Connections(types)
    links = Links(types, operations, connections)
    by_hand = links.query() | moments.query(types, operations)
    types.fields["Execution"]["moment"] = moments.of_execution(types, operations)
    roots: dict[bool, dict[str, GraphQLField]] = {True: {}, False: {}}
    for operation in sorted(operations.values(), key=lambda each: each.name):
        fields, name = roots[operation.is_query], operation.field_name
        if name in fields:
            raise ValueError(f"two operations would be the field {name}: give one another name in names.py")
        if operation.is_query and name in by_hand:
            fields[name] = by_hand[name]
        else:
            fields[name] = connections.field(operation) if operation.name in PAGED else operation.field()
    roots[False]["registerWorkflow"].type = links.version
    roots[False] |= moments.mutation(types, operations)
    query = dict(sorted((roots[True] | by_hand | {"changesCursor": live.cursor_field()}).items()))
    query |= federation.query(types, links, cache(lambda: federation.text_of(schema)))
    schema = GraphQLSchema(
        types.object("Query", query),
        types.object("Mutation", dict(sorted(roots[False].items()))),
        live.subscription(types, operations, links),
        directives=[*specified_directives, *federation.directives()],
    )
    # In the order of their names: a new type moves no other in the text.
    schema.type_map = dict(sorted(schema.type_map.items()))
    return schema
