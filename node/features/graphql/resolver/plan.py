"""Turns a GraphQL document into a plan.

graphql-core parses and validates the document. Its fragments are then expanded into a tree, and the limits are checked.
A document is rejected before any of it runs.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass
from functools import lru_cache
from types import SimpleNamespace
from typing import Any, Final

from graphql import (
    DocumentNode,
    FragmentDefinitionNode,
    GraphQLError,
    GraphQLField,
    GraphQLObjectType,
    GraphQLSchema,
    GraphQLSyntaxError,
    Lexer,
    OperationDefinitionNode,
    OperationType,
    Source,
    TokenKind,
    VariableNode,
    Visitor,
    get_argument_values,
    get_named_type,
    get_nullable_type,
    get_variable_values,
    is_abstract_type,
    is_composite_type,
    is_list_type,
    parse,
    separate_operations,
    validate,
    visit,
)
from graphql.execution.collect_fields import FieldDetails, FragmentDetails, collect_fields, collect_subfields
from graphql.execution.values import VariableValues

from node.features.graphql.resolver import limits
from node.features.graphql.resolver.failures import (
    GraphqlFailure,
    Json,
    invalid_document,
    reject_document,
    too_large,
)
from node.features.graphql.resolver.fields import FieldResolver, SelectedField, TypeSelection
from node.features.graphql.resolver.numbers import encode_json

_CACHED_DOCUMENTS_MAX: Final = 256  # up to half a megabyte each
_CACHED_TREES_MAX: Final = 4  # per document
_ERRORS_MAX: Final = 20
_PLAIN: Final[dict[str, type]] = {
    **dict.fromkeys(("String", "ID", "DateTime", "Date"), str),
    "Long": int,
    "Float": float,
    "Boolean": bool,
}
# The nesting limit for brackets, including those in values, because the parser is recursive.
_BRACKETS_MAX: Final = 64
_NESTING: Final = {
    TokenKind.BRACE_L: 1,
    TokenKind.BRACKET_L: 1,
    TokenKind.BRACE_R: -1,
    TokenKind.BRACKET_R: -1,
}
_SIZES: Final = {"first", "last"}
_SMALLER_QUERY_ADVICE: Final = "Request less at once: use several queries or a smaller `first`."


@dataclass(slots=True)
class GraphqlPlan:
    """One operation with its variables applied. `arguments` is keyed by the `id()` of each field that has any."""

    kind: OperationType
    root: TypeSelection
    arguments: dict[int, Json]
    cost: int = 0
    wait_s: float = 0.0
    """The longest wait that any field requests."""


class ParsedDocument:
    """A validated GraphQL document. It is thread-safe."""

    def __init__(self, schema: GraphQLSchema, tree: DocumentNode) -> None:
        self._schema = schema
        self._operations = [each for each in tree.definitions if isinstance(each, OperationDefinitionNode)]
        self._fragments = {
            each.name.value: FragmentDetails(each)
            for each in tree.definitions
            if isinstance(each, FragmentDefinitionNode)
        }
        self._ast = tree
        self._trees: dict[tuple[Any, ...], TypeSelection] = {}

    def plan(self, operation: OperationDefinitionNode, given: Json) -> GraphqlPlan:
        """Return the plan for an operation and its variables. Raises `DocumentRejectedError`."""
        variables = get_variable_values(
            self._schema, operation.variable_definitions or (), given, _ERRORS_MAX
        )
        if isinstance(variables, list):
            raise invalid_document(*variables)
        try:
            plan = GraphqlPlan(operation.operation, self._tree(operation, variables), {})
            _bind_arguments(plan, plan.root, variables)
        except GraphQLError as error:
            raise invalid_document(error) from None
        plan.cost = cost_of(plan, plan.root)
        if plan.cost > limits.cost_max:
            found = (
                f"the query costs {plan.cost}: the `first` values of nested lists are multiplied, and each "
                f"field computed from a recording counts as {limits.COMPUTED_COST}"
            )
            raise reject_document(
                too_large(found, "cost_max", limits.cost_max, _SMALLER_QUERY_ADVICE, plan.cost)
            )
        return plan

    def check_variables(self, operation: OperationDefinitionNode, given: Json) -> None:
        """Raise `DocumentRejectedError` if the variables are too large, counting every use.

        Otherwise a short document could expand one large variable to gigabytes.
        """
        uses = _VariableUseCounter()
        visit(separate_operations(self._ast)[operation.name.value if operation.name else ""], uses)
        size = sum(len(encode_json(given[name])) * uses.counts[name] for name in given.keys() & uses.counts)
        if size > limits.variables_bytes_max:
            found = f"the variables have {size} bytes, counting every use"
            advice = "Use several queries, or upload a large value once with `PUT /v1/payloads`."
            raise reject_document(
                too_large(found, "variables_bytes_max", limits.variables_bytes_max, advice, size)
            )

    def check(self) -> None:
        """Check the limits that do not depend on variables. Raises `DocumentRejectedError`."""
        for operation in self._operations:
            names = [each.variable.name.value for each in operation.variable_definitions or ()]
            self._expand(operation, VariableValues({}, dict.fromkeys(names, False)))

    def operation(self, name: str | None) -> OperationDefinitionNode:
        """Return the named operation, or the only one if there is no name. Raises `DocumentRejectedError`."""
        named = {each.name.value: each for each in self._operations if each.name is not None}
        if name in named:
            return named[name]
        if not name and len(self._operations) == 1:
            return self._operations[0]
        problem = f"has no operation {name[:100]!r}" if name else "has several operations"
        advice = f"Specify one in `operationName`: {', '.join(named)}." if named else "Omit `operationName`."
        raise reject_document(GraphqlFailure("document_invalid", f"the document {problem}", advice))

    def _tree(self, operation: OperationDefinitionNode, variables: VariableValues) -> TypeSelection:
        """Return the operation's cached selection tree, which depends only on the variables of `@skip` and
        `@include`.
        """
        flags = [
            (name, value) for name, value in variables.coerced.items() if value is None or type(value) is bool
        ]
        key = (id(operation), *flags)
        if (tree := self._trees.get(key)) is None:
            if len(self._trees) >= _CACHED_TREES_MAX:
                self._trees = {}
            tree = self._trees[key] = self._expand(operation, variables)
        return tree

    def _expand(self, operation: OperationDefinitionNode, variables: VariableValues) -> TypeSelection:
        return _FragmentExpander(self._schema, self._fragments, operation, variables).root()


class _VariableUseCounter(Visitor):
    """Counts the uses of each variable."""

    def __init__(self) -> None:
        super().__init__()
        self.counts: Counter[str] = Counter()

    def enter_variable(self, node: VariableNode, key: object, *_: object) -> None:
        self.counts[node.name.value] += key != "variable"  # skip the declaration


class DocumentCache:
    """A thread-safe LRU cache of validated documents."""

    def __init__(self, schema: GraphQLSchema) -> None:
        self.schema = schema
        self.read = lru_cache(_CACHED_DOCUMENTS_MAX)(self._read)

    def _read(self, text: str) -> ParsedDocument:
        """Parse and validate a document. Raises `DocumentRejectedError`."""
        if (size := len(text.encode())) > limits.document_bytes_max:
            advice = "Send values as variables, and include only the operation to run."
            found = f"the document has {size} bytes"
            raise reject_document(
                too_large(found, "document_bytes_max", limits.document_bytes_max, advice, size)
            )
        try:
            _check_tokens(text)
            tree = parse(text, allow_empty_selection_sets=False)
            errors = validate(self.schema, tree, max_errors=_ERRORS_MAX)
        except GraphQLSyntaxError as error:
            raise invalid_document(error) from None
        if [each.message for each in errors] == ["Validation aborted."]:  # graphql-core gives no more detail
            found = "its fragments are more than 100 levels deep, or it selects one field hundreds of times"
            raise reject_document(
                GraphqlFailure(
                    "document_invalid", f"the document cannot be validated: {found}", _SMALLER_QUERY_ADVICE
                )
            )
        if errors:
            raise invalid_document(*errors)
        return ParsedDocument(self.schema, tree)


def _check_tokens(text: str) -> None:
    """Check the token count and the nesting depth. Raises `DocumentRejectedError` or `GraphQLSyntaxError`."""
    lexer, count, depth, deepest = Lexer(Source(text)), 0, 0, 0
    while (kind := lexer.advance().kind) is not TokenKind.EOF:
        count += 1
        depth += _NESTING.get(kind, 0)
        deepest = max(deepest, depth)
    if count > limits.tokens_max:
        advice = "Send values as variables, and use several queries."
        raise reject_document(
            too_large(f"the document has {count} tokens", "tokens_max", limits.tokens_max, advice, count)
        )
    if deepest > _BRACKETS_MAX:
        advice = "Use several queries, and send values as variables."
        found = f"the document is {deepest} levels deep"
        raise reject_document(too_large(found, "depth_max", limits.depth_max, advice, deepest))


class _FragmentExpander:
    """Expands the fragments of one operation, and counts its fields, aliases and depth."""

    def __init__(
        self,
        schema: GraphQLSchema,
        fragments: dict[str, FragmentDetails],
        operation: OperationDefinitionNode,
        variables: VariableValues,
    ) -> None:
        self._schema = schema
        self._operation = operation
        self._context = (schema, fragments, variables)
        self._fields = self._aliases = self._depth = 0

    def root(self) -> TypeSelection:
        """Return the root selection. Raises `DocumentRejectedError` or `GraphQLError`."""
        kind = self._schema.get_root_type(self._operation.operation)
        assert kind is not None, "the schema has all three"
        root = self._expand_selection(kind, collect_fields(*self._context, kind, self._operation)[0], 1)
        mutations = [
            each for each in root.fields if kind is self._schema.mutation_type and each.resolver.read
        ]
        for found, limit, bound, words in (
            (self._depth, "depth_max", limits.depth_max, "is {} levels deep"),
            (self._aliases, "aliases_max", limits.aliases_max, "has {} aliases"),
            (len(mutations), "mutations_max", limits.mutations_max, "has {} mutations"),
        ):
            if found > bound:
                advice = "Send them in several documents; `startExecutions` starts up to 1,000."
                text = f"the document {words.format(found)}"
                raise reject_document(
                    too_large(
                        text,
                        limit,
                        bound,
                        advice if limit == "mutations_max" else _SMALLER_QUERY_ADVICE,
                        found,
                    )
                )
        return root

    def _expand_selection(
        self, kind: GraphQLObjectType, fields: dict[str, list[FieldDetails]], depth: int
    ) -> TypeSelection:
        selected = [self._expand_field(kind, key, details, depth) for key, details in fields.items()]
        selection = TypeSelection(kind, selected)
        loader = kind.extensions.get("whole")
        selection.detail_loader = (
            loader if loader is not None and not loader.props.isdisjoint(selection.props) else None
        )
        return selection

    def _expand_field(
        self, parent: GraphQLObjectType, key: str, details: list[FieldDetails], depth: int
    ) -> SelectedField:
        name = details[0].node.name.value
        self._fields += 1
        self._aliases += key != name
        self._depth = max(self._depth, depth)
        if self._fields > limits.fields_max:
            text = f"with its fragments expanded, the document has more than {limits.fields_max} fields"
            raise reject_document(too_large(text, "fields_max", limits.fields_max, _SMALLER_QUERY_ADVICE))
        definition = self._schema.get_field(parent, name)
        assert definition is not None, "the document is valid"
        resolver = definition.extensions.get("how") or self._introspection_resolver(parent, definition)
        selected = SelectedField(key, name, definition, [each.node for each in details], resolver, {})
        named: Any = get_named_type(definition.type)
        if is_composite_type(named):
            # `ofType` does not count as depth: tools nest it nine levels deep, and it returns at most one object.
            below = depth if name == "ofType" else depth + 1
            kinds: Any = self._schema.get_possible_types(named) if is_abstract_type(named) else [named]
            for kind in kinds:
                fields = collect_subfields(*self._context, self._operation, kind, details)[0]
                selected.selections[kind.name] = self._expand_selection(kind, fields, below)
        elif (
            resolver.get is None
            and resolver.read is None
            and not is_list_type(get_nullable_type(definition.type))
        ):
            selected.plain = _PLAIN.get(named.name)
        return selected

    def _introspection_resolver(self, parent: GraphQLObjectType, definition: GraphQLField) -> FieldResolver:
        """Return a resolver that delegates an introspection field to graphql-core."""
        info, resolve = SimpleNamespace(schema=self._schema, parent_type=parent), definition.resolve
        assert resolve is not None, "all other fields have their `How`"
        return FieldResolver(get=lambda found, arguments: resolve(found, info, **arguments), size=lambda _: 0)


def _bind_arguments(plan: GraphqlPlan, selection: TypeSelection, variables: VariableValues) -> None:
    """Store the argument values of all selected fields in the plan. Raises `GraphQLError`."""
    for selected in selection.fields:
        if selected.definition.args:
            given = get_argument_values(selected.definition, selected.nodes[0], variables)
            for name in _SIZES & given.keys():
                default = selected.definition.args[name].default
                if given[name] is None and default is not None:
                    given[name] = default.value
                elif (given[name] or 0) < 0:
                    raise GraphQLError(
                        f"Argument '{name}' is {given[name]}; it cannot be below 0.", selected.nodes
                    )
            plan.arguments[id(selected)] = given
            plan.wait_s = max(plan.wait_s, given.get("wait_s") or 0.0)
        for below in selected.selections.values():
            _bind_arguments(plan, below, variables)


def cost_of(plan: GraphqlPlan, selection: TypeSelection) -> int:
    """Return the cost of a selection on one object: the number of objects that it may fetch. Embedded data is free."""
    cost = 0
    for selected in selection.fields:
        resolver, given = selected.resolver, plan.arguments.get(id(selected), {})
        below = max([cost_of(plan, each) for each in selected.selections.values()], default=0)
        is_read = resolver.read is not None or "first" in selected.definition.args
        if resolver.size is not None:
            size = resolver.size(given)
        else:
            default_size = (
                limits.LIST_SIZE if is_list_type(get_nullable_type(selected.definition.type)) else 1
            )
            size = next((given[name] for name in _SIZES if given.get(name) is not None), default_size)
        cost += max(size, 1) * (is_read * resolver.cost + below)
    return cost
