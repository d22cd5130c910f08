"""Types of GraphQL for the JSON Schemas of the OpenAPI document.

An object with properties is an object, also one that extends another; one of several of them a union, a map a list of
names and values, and whatever may be anything a `Value`. The schema of a property is only read here, when the type is
made.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from typing import Any, Final, cast

from graphql import (
    GraphQLArgument,
    GraphQLBoolean,
    GraphQLEnumType,
    GraphQLField,
    GraphQLFloat,
    GraphQLID,
    GraphQLInputField,
    GraphQLInputObjectType,
    GraphQLInputType,
    GraphQLInt,
    GraphQLInterfaceType,
    GraphQLList,
    GraphQLNamedType,
    GraphQLNonNull,
    GraphQLObjectType,
    GraphQLScalarType,
    GraphQLString,
    GraphQLUnionType,
    get_named_type,
)

from node.graphql import names
from node.graphql.failures import Failure, Json
from node.graphql.fields import How, field_of
from node.graphql.scalars import DATE, DATE_TIME, LONG, VALUE

Convert = Callable[[Any], Any]
"""From what GraphQL has to what the HTTP API has, or back."""

_CHOICES: Final = re.compile(r"\^\((\w+(?:\|\w+)+)\)\$")
_FORMATS: Final = {"date-time": DATE_TIME, "date": DATE}
_INT_MAX: Final = (1 << 31) - 1


class Types:
    """Owner of all named types. `fields` of objects may be added to until a schema is made of them."""

    def __init__(self, schemas: Json) -> None:
        self._schemas = dict(schemas)
        self._bases: dict[tuple[str, str], str] = {}
        """By schema and property: the schema that it has this from."""
        for name in [name for name, each in schemas.items() if "allOf" in each]:
            self._extend(name)
        self.fields: dict[str, dict[str, GraphQLField]] = {}
        self.interfaces: dict[str, list[GraphQLInterfaceType]] = {}
        self._named: dict[str, GraphQLNamedType] = {}
        self._enums: dict[frozenset[str], GraphQLEnumType] = {}
        self._converts: dict[str, Convert] = {}
        for (owner, prop), name in names.ENUMS.items():
            schema, _ = self.resolved(schemas[owner]["properties"][prop])
            self._enum(_choices(schema.get("items", schema)), name)

    def _extend(self, name: str) -> None:
        """One that is another one and more gets the properties of both, each with the type that it has there."""
        (base, base_name), (more, _) = map(self.resolved, self._schemas[name]["allOf"])
        self._bases |= {(name, prop): base_name for prop in base["properties"].keys() - more["properties"]}
        self._schemas[name] = more | {
            "properties": base["properties"] | more["properties"],
            "required": base["required"] + more["required"],
        }

    def resolved(self, schema: Json) -> tuple[Json, str]:
        """Without null and references, and the name that the document has for it, if any."""
        if "$ref" in schema:
            name = schema["$ref"].rpartition("/")[2]
            return self._schemas[name], name
        choices = [] if "properties" in schema else _alternatives(schema)
        if len(choices) == 1:
            return self.resolved(choices[0])
        if isinstance(schema.get("type"), list):
            kinds = [kind for kind in schema["type"] if kind != "null"]
            return {**schema, "type": kinds[0] if len(kinds) == 1 else None}, ""
        return schema, ""

    # ---- what is answered -------------------------------------------------------------------------------------

    def output(self, schema: Json, place: str, prop: str = "") -> Any:
        """Nullable. `place`: what it is called if the document has no name for it."""
        schema, known = self.resolved(schema)
        place = known or place
        name = names.TYPES.get(place, place)
        if "properties" in schema:
            return self._named.get(name) or self.object_of(name, schema, place)
        choices = _alternatives(schema)
        if choices and all("properties" in self.resolved(each)[0] for each in choices):
            return self._named.get(name) or self._union(name, choices, place)
        if schema.get("type") == "array":
            items = schema.get("items") or {}
            return GraphQLList(_marked(self.output(items, names.singular(place), prop), _is_there(items)))
        if (values := _values_of(schema)) is not None:
            return GraphQLList(GraphQLNonNull(self._entry(values, names.singular(place))))
        return self._leaf(schema, name, prop)

    def named(self, schema: str) -> GraphQLObjectType:
        """The object of the schema with this name."""
        return cast(GraphQLObjectType, self.output({"$ref": schema}, schema))

    def object(
        self, name: str, fields: dict[str, GraphQLField], about: str | None = None
    ) -> GraphQLObjectType:
        """A new one."""
        self.fields[name] = fields
        made = GraphQLObjectType(
            name, lambda: fields, lambda: self.interfaces.get(name, []), description=about
        )
        self._keep(made)
        return made

    def object_of(self, name: str, schema: Json, place: str) -> GraphQLObjectType:
        """A new one, with a field for each property."""
        made = self.object(name, {}, _about(schema, schema["properties"]))
        made.extensions["required"] = frozenset(schema.get("required", ()))
        for prop in schema["properties"]:
            base = self._bases.get((place, prop), place)
            called = names.PROPERTIES.get((place, prop)) or names.PROPERTIES.get((base, prop))
            self.fields[name][called or names.camel(prop)] = self.field(schema, base, prop)
        return made

    def field(self, owner: Json, place: str, prop: str) -> GraphQLField:
        """For a property."""
        schema = names.SCHEMAS.get((place, prop)) or owner["properties"][prop]
        kind = self.output(schema, names.TYPES.get(place, place) + names.pascal(prop), prop)
        shape = self._shape(schema)
        how = How(prop, None if shape is None else lambda found, _: _unless_null(shape, found.get(prop)))
        is_there = prop in owner.get("required", ()) and _is_there(schema)
        return field_of(
            _marked(kind, is_there), how, _about(schema, owner["properties"]), None, _gone(schema)
        )

    def _shape(self, schema: Json) -> Convert | None:
        """Maps become lists."""
        schema, _ = self.resolved(schema)
        if schema.get("type") == "array":
            return _of_each(self._shape(schema.get("items") or {}))
        if (values := _values_of(schema)) is None:
            return None
        inner = self._shape(values)
        return lambda found: [
            {"name": name, "value": value if inner is None else _unless_null(inner, value)}
            for name, value in found.items()
        ]

    def _entry(self, values: Json, place: str) -> GraphQLNamedType:
        kind = _marked(self.output(values, place), _is_there(values))
        name = _entry_name(kind)
        fields = {"name": field_of(GraphQLNonNull(GraphQLString), How("name"))}
        return self._named.get(name) or self.object(name, fields | {"value": field_of(kind, How("value"))})

    def _union(self, name: str, choices: list[Json], place: str) -> GraphQLUnionType:
        """An object is the first of them whose required properties it has."""
        members = [
            self.output(each, place + names.pascal(next(iter(each.get("properties", "_")))))
            for each in choices
        ]
        made = GraphQLUnionType(name, sorted(members, key=lambda each: -len(each.extensions["required"])))
        self._keep(made)
        return made

    # ---- what is sent -----------------------------------------------------------------------------------------

    def argument(
        self, schema: Json, place: str, prop: str, *, is_required: bool, others: Collection[str] = ()
    ) -> tuple[GraphQLArgument, Convert]:
        """And what makes JSON of its value. `others`: names that its description may speak of."""
        kind, convert = self._input(schema, place + names.pascal(prop), prop)
        about = _about(schema, others)
        if schema.get("default") not in (None, "", False, [], {}):
            default = schema["default"]
            shown = names.constant(default) if isinstance(kind, GraphQLEnumType) else str(default).lower()
            about = f"{about or ''} Without it: {shown}.".strip()
        made = GraphQLArgument(
            _marked(kind, is_required and _is_there(schema)),
            description=about,
            deprecation_reason=_gone(schema),
            out_name=prop,
        )
        return made, convert or (lambda value: value)

    def arguments(self, body: Json, place: str) -> tuple[dict[str, GraphQLArgument], Convert]:
        """One for each property, and what makes the object of their values. Null is as good as nothing, but where it is
        a value like any other, or says something else than leaving it out does."""
        made = {
            prop: self.argument(
                schema, place, prop, is_required=prop in body.get("required", ()), others=body["properties"]
            )
            for prop, schema in body["properties"].items()
        }
        takes_null = {prop for prop, schema in body["properties"].items() if _is_null_sent(schema)}

        def convert(given: Json) -> Json:
            return {
                prop: _unless_null(made[prop][1], value)
                for prop, value in given.items()
                if value is not None or prop in takes_null
            }

        return {prop: argument for prop, (argument, _) in made.items()}, convert

    def _input(self, schema: Json, place: str, prop: str) -> tuple[Any, Convert | None]:
        schema, known = self.resolved(schema)
        place = names.TYPES.get(known or place, known or place)
        if "properties" in schema:
            return self._input_object(schema, place)
        if schema.get("type") == "array":
            items = schema.get("items") or {}
            kind, convert = self._input(items, names.singular(place), prop)
            return GraphQLList(_marked(kind, _is_there(items))), _of_each(convert)
        if (values := _values_of(schema)) is not None:
            kind, _ = self._input(values, names.singular(place), "")
            return GraphQLList(GraphQLNonNull(self._input_entry(GraphQLNonNull(kind)))), _map_of
        return self._leaf(schema, place, prop), None

    def _input_object(self, schema: Json, place: str) -> tuple[GraphQLNamedType, Convert]:
        name = f"{place}Input"
        if name not in self._named:
            arguments, self._converts[name] = self.arguments(schema, place)
            fields = {
                names.camel(prop): GraphQLInputField(each.type, description=each.description, out_name=prop)
                for prop, each in arguments.items()
            }
            self._keep(GraphQLInputObjectType(name, fields, description=_about(schema, arguments)))
        return self._named[name], self._converts[name]

    def _input_entry(self, kind: GraphQLInputType) -> Any:
        name = f"{_entry_name(kind)}Input"
        if name not in self._named:
            fields = {
                "name": GraphQLInputField(GraphQLNonNull(GraphQLString)),
                "value": GraphQLInputField(kind),
            }
            self._keep(GraphQLInputObjectType(name, fields))
        return self._named[name]

    # ---- both -------------------------------------------------------------------------------------------------

    def _leaf(self, schema: Json, name: str, prop: str) -> GraphQLScalarType | GraphQLEnumType:
        choices, kind = _choices(schema), schema.get("type")
        if choices == ["0", "1"] or kind == "boolean" or type(schema.get("const")) is bool:
            return GraphQLBoolean
        if choices:
            return self._enum(choices, name)
        if kind == "string":
            return GraphQLID if prop == "id" else _FORMATS.get(schema.get("format", ""), GraphQLString)
        if kind == "integer":
            is_small = schema.get("maximum", 1 << 53) <= _INT_MAX or names.SMALL.fullmatch(prop)
            return GraphQLInt if is_small else LONG
        return GraphQLFloat if kind == "number" else VALUE

    def _enum(self, choices: list[str], name: str) -> GraphQLEnumType:
        """One for all places that have these values: what was read can be sent."""
        key = frozenset(choices)
        if key not in self._enums:
            self._enums[key] = GraphQLEnumType(name, {names.constant(each): each for each in choices})
            self._keep(self._enums[key])
        return self._enums[key]

    def _keep(self, made: GraphQLNamedType) -> None:
        if self._named.setdefault(made.name, made) is not made:
            raise ValueError(f"two types would be called {made.name}: give one another name in names.py")


def _alternatives(schema: Json) -> list[Json]:
    return [each for each in schema.get("anyOf") or schema.get("oneOf", ()) if each.get("type") != "null"]


def _choices(schema: Json) -> list[str]:
    found = _CHOICES.fullmatch(schema.get("pattern", ""))
    return found[1].split("|") if found else [each for each in schema.get("enum", ()) if each is not None]


def _values_of(schema: Json) -> Json | None:
    """Of a map whose values have a type."""
    values = schema.get("additionalProperties")
    return values if isinstance(values, dict) and not _is_anything(values) else None


def _is_anything(schema: Json) -> bool:
    return schema.keys().isdisjoint(("type", "$ref", "enum", "const", "anyOf", "oneOf"))


def _is_null_sent(schema: Json) -> bool:
    """What may be null and has no default stays as it is when it is left out; null takes it away."""
    return _is_anything(schema) or not (_is_there(schema) or "default" in schema)


def _is_there(schema: Json) -> bool:
    """Is it never null?"""
    kinds = [each.get("type") for each in (schema, *(schema.get("anyOf") or schema.get("oneOf", ())))]
    has_null = any(kind == "null" or (isinstance(kind, list) and "null" in kind) for kind in kinds)
    return not (has_null or _is_anything(schema) or None in schema.get("enum", ()))


def _marked(kind: Any, is_there: bool) -> Any:
    return GraphQLNonNull(kind) if is_there else kind


def _entry_name(kind: Any) -> str:
    name = get_named_type(kind).name + ("List" if "[" in str(kind) else "")
    return "Tag" if name == "String" else f"Named{name}"


def _unless_null(convert: Convert, value: Any) -> Any:
    return None if value is None else convert(value)


def _of_each(convert: Convert | None) -> Convert | None:
    return None if convert is None else lambda items: [_unless_null(convert, each) for each in items]


def _map_of(entries: list[Json]) -> Json:
    found: Json = {}
    for entry in entries:
        if entry["name"] in found:
            raise Failure(
                "invalid_value", f"the name {entry['name'][:100]!r} is given twice", "Give it once."
            )
        found[entry["name"]] = entry["value"]
    return found


def _gone(schema: Json) -> str | None:
    return "It goes with the next release." if schema.get("deprecated") else None


def _about(schema: Json, others: Collection[str]) -> str | None:
    return described(schema.get("description", ""), others) or None


def described(text: str, others: Collection[str]) -> str:
    """A text of the document, without what it says of addresses, and with these names as they are here."""
    text = " ".join(text.split())
    text = re.sub(
        r"^With \?\w+=1\.$|^`(POST|PUT) [^`]*`(,? (and )?(`[/:][^`]*`|its test))*[.:;]? ?", "", text
    )
    text = re.sub(
        r"\b\w+_\w+\b", lambda found: names.camel(found[0]) if found[0] in others else found[0], text
    )
    text = text.replace("`:look`", "`lookAtStep`")
    return text[:1].upper() + text[1:]
