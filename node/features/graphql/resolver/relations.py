"""Defines the relations between GraphQL types, and how partial objects load their missing properties.

A field that needs its own read is nullable, so the rest of the response survives if that read is forbidden or fails.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any, Final, cast

from graphql import (
    GraphQLArgument,
    GraphQLField,
    GraphQLID,
    GraphQLInterfaceType,
    GraphQLList,
    GraphQLNonNull,
    GraphQLObjectType,
    GraphQLString,
    get_nullable_type,
)

from node.features.graphql.resolver.failures import GraphqlFailure, Json
from node.features.graphql.resolver.fields import (
    TYPE,
    DetailLoader,
    FieldResolver,
    ResolverContext,
    ResolverGenerator,
    TypeSelection,
    fetch_one,
    fetch_optional,
    field_of,
)
from node.features.graphql.resolver.limits import LIST_SIZE
from node.features.graphql.resolver.messages import OperationRequest
from node.features.graphql.resolver.operations import ApiOperation
from node.features.graphql.resolver.pagination import RelayConnections, size_argument
from node.features.graphql.resolver.types import GraphqlTypeRegistry

_NOT_IN_LISTS: Final = frozenset(
    {
        *("workflow_version", "workflow_label", "node_results", "final_output", "error", "priority"),
        *("parent", "origin", "started_by", "expected_end", "waited_for_regions_s"),
    }
)
_WITH_STEPS: Final = frozenset({"steps", "usage"})
_MAY_BE_CLASSIFIED: Final = frozenset({"node_results", "final_output", "inputs", "error", "error_message"})
_ENDED: Final = frozenset({"completed", "failed", "cancelled", "terminated"})
_CHILD: Final = "child "
_EVENTS_PAGE_SIZE: Final = 500
_DEFAULT_LOG_LINES: Final = 20
_NESTED_PAGE_SIZE: Final = 20

RequestFactory = Callable[[str, TypeSelection], OperationRequest]


class SchemaRelations:
    """Adds relation fields to the types of one schema."""

    def __init__(
        self,
        types: GraphqlTypeRegistry,
        operations: Mapping[str, ApiOperation],
        connections: RelayConnections,
    ) -> None:
        self._types = types
        self._operations = operations
        self._connections = connections
        self.execution = types.named("Execution")
        self.workflow = types.named("Workflow")
        self.dead_letter = types.named("DeadLetter")
        self.version = types.object_of("WorkflowVersion", types.resolved({"$ref": "Workflow"})[0], "Workflow")
        self._node = GraphQLInterfaceType(
            "Node",
            {"id": field_of(GraphQLNonNull(GraphQLID), FieldResolver("id"))},
            description="An object that `node` can look up by id. Ids of other types, such as steps, are "
            "not unique.",
        )
        self.request_factories: dict[str, RequestFactory] = {
            "Execution": self._execution_request,
            "DeadLetter": self._dead_letter_request,
            "Workflow": self._workflow_request,
            "WorkflowVersion": self._workflow_request,
        }
        """Maps a type name to a function that builds the request for one object, given its id and the selection."""
        for name in self.request_factories:
            types.interfaces[name] = [self._node]
        self._extend_executions()
        self._extend_steps()
        self._extend_workflows()
        self._extend_other_types()

    def query(self) -> dict[str, GraphQLField]:
        """Return the `Query` fields that differ from their HTTP operations, keyed by name."""
        workflow, execution = self._operations["getWorkflow"], self._operations["getExecution"]

        def read_execution(_: Any, context: ResolverContext) -> ResolverGenerator[Any]:
            return fetch_one(
                self._execution_request(
                    context.arguments["id"], context.selected.selection_for("Execution"), context.arguments
                )
            )

        def read_dead_letter(_: Any, context: ResolverContext) -> ResolverGenerator[Any]:
            return fetch_one(
                self._dead_letter_request(
                    context.arguments["id"], context.selected.selection_for("DeadLetter")
                )
            )

        def read_workflow(_: Any, context: ResolverContext) -> ResolverGenerator[Any]:
            if "@" in context.arguments["id"]:
                raise GraphqlFailure(
                    "invalid_value",
                    "id: this is the id of a workflow version",
                    "Use `workflowVersion` instead.",
                )
            return fetch_one(workflow.request(context.arguments))

        dead_letter = self._operations["getDeadLetter"]
        read_version = FieldResolver(read=lambda _, context: fetch_one(workflow.request(context.arguments)))
        return {
            "execution": execution.field_of(
                self.execution, FieldResolver(read=read_execution), execution.arguments(("steps", "inputs"))
            ),
            "deadLetter": dead_letter.field_of(
                self.dead_letter, FieldResolver(read=read_dead_letter), dead_letter.arguments(("inputs",))
            ),
            "workflow": workflow.field_of(
                self.workflow,
                FieldResolver(read=read_workflow),
                workflow.arguments(("version",)),
                "A registered workflow.",
            ),
            "workflowVersion": workflow.field_of(self.version, read_version, workflow.arguments()),
            "workflowVersions": self._connections.field(
                self._operations["listWorkflowVersions"], item=self.version
            ),
            "node": field_of(
                self._node,
                FieldResolver(read=self._read_node),
                "An execution, a dead letter, a workflow or one of its versions; null if there is none with this id.",
                {"id": GraphQLArgument(GraphQLNonNull(GraphQLID))},
            ),
        }

    def _read_node(self, _: Any, context: ResolverContext) -> ResolverGenerator[Json | None]:
        """Resolve `Query.node`. Executions and dead letters take precedence over a workflow with the same id."""
        id = context.arguments["id"]
        kinds = ["Execution"] if re.fullmatch("[0-9a-f]{26}", id) else []
        kinds += ["DeadLetter"] if re.fullmatch("dl-[0-9]{1,18}", id) else []
        kinds += ["WorkflowVersion"] if re.fullmatch("[^@]+@[1-9][0-9]{0,14}", id) else []
        kinds += ["Workflow"] if "@" not in id else []
        for kind in kinds:
            try:
                found = yield from fetch_optional(
                    self.request_factories[kind](id, context.selected.selection_for(kind))
                )
            except GraphqlFailure as failure:
                # a 403 from the fallback to workflows means "not found"
                if kind == kinds[0] or failure.status != 403:
                    raise
                return None
            if found is not None:
                return {**found, TYPE: kind}
        return None

    # ---- executions -------------------------------------------------------------------------------------------

    def _execution_request(
        self, id: str, selection: TypeSelection, more: Json | None = None
    ) -> OperationRequest:
        """Return the request for an execution.

        Classified values are decrypted, and the access is recorded, only if a selected field can show one.
        """
        steps = [each.selection_for("Step") for each in selection.fields if each.resolver.prop == "steps"]
        shows = not selection.props.isdisjoint(_MAY_BE_CLASSIFIED) or any(
            not each.props.isdisjoint({"error", "heartbeat", "late_result"}) for each in steps
        )
        given = {
            **(more or {}),
            "id": id,
            "steps": not selection.props.isdisjoint(_WITH_STEPS) or None,
            "inputs": "inputs" in selection.props or None,
        }
        return self._operations["getExecution"].request(given, wants_masks=not shows)

    def _extend_executions(self) -> None:
        def lacks(found: Json, selection: TypeSelection) -> bool:
            return (
                ("priority" not in found and not selection.props.isdisjoint(_NOT_IN_LISTS))
                or ("steps" not in found and not selection.props.isdisjoint(_WITH_STEPS))
                or ("inputs" not in found and "inputs" in selection.props)
            )

        self._add_detail_loader(
            self.execution,
            _NOT_IN_LISTS | _WITH_STEPS | {"inputs"},
            lambda found, selection: self._execution_request(found["id"], selection),
            lacks,
        )
        operations, fields, lines = (
            self._operations,
            self._types.fields["Execution"],
            self._types.named("LogLine"),
        )
        status: Any = get_nullable_type(self._types.fields["Step"]["status"].type)
        step = {"step": GraphQLArgument(GraphQLString, description="Only lines of this step.")}
        fields |= {
            "errorMessage": field_of(
                GraphQLString,
                FieldResolver("error_message", _error_message),
                "The error as a single line, as shown in lists.",
            ),
            "steps": field_of(
                fields["steps"].type,
                FieldResolver("steps", _steps),
                "The state of each step, in the order of the plan.",
                {"status": GraphQLArgument(status), **size_argument(None)},
            ),
            "events": self._connections.field(
                operations["getHistory"], of_parent=lambda found: {"id": found["id"]}, without=("id",)
            ),
            "logs": field_of(
                GraphQLList(GraphQLNonNull(lines)),
                FieldResolver(
                    read=lambda found, context: self._read_lines(
                        found["id"], context, context.arguments.get("step")
                    )
                ),
                "The last lines that the execution's steps printed and logged.",
                step | size_argument(_DEFAULT_LOG_LINES, "last"),
            ),
            "why": self._by_id("explainExecution", self._types.named("Why")),
            "definition": self._by_id("getExecutionDefinition", self._types.named("ExecutionDefinition")),
            "workflow": self._relation_field(
                self.workflow,
                _workflow_of,
                "The registered workflow; null if the definition was sent inline or has been deleted.",
                "workflow_version",
            ),
            "version": self._relation_field(
                self.version,
                _version_of,
                "The workflow version that this execution runs.",
                "workflow_version",
            ),
            "parent": self._relation_field(
                self.execution,
                lambda found: found.get("parent"),
                "The parent execution, whose step started this one.",
                "parent",
            ),
            "origin": self._relation_field(
                self.execution,
                lambda found: found.get("origin"),
                "The execution that this one was forked from.",
                "origin",
            ),
            "children": field_of(
                GraphQLList(GraphQLNonNull(self.execution)),
                FieldResolver(read=self._read_children),
                "The child executions that its `sub_workflow` steps started, according to its history, "
                "oldest first.",
                size_argument(LIST_SIZE),
            ),
            "deadLetters": self._connections.field(
                operations["listDeadLetters"],
                of_parent=lambda found: None if found["status"] in _ENDED else {"execution": found["id"]},
                without=("execution", "workflow", "tenant"),
                default=LIST_SIZE,
            ),
        }

    def _read_children(self, parent: Json, context: ResolverContext) -> ResolverGenerator[list[Json]]:
        limit = context.arguments["first"]
        ids: dict[str, None] = {}
        after = 0
        while after is not None and len(ids) <= limit:
            given = {"id": parent["id"], "after": after, "limit": _EVENTS_PAGE_SIZE}
            page = yield from fetch_one(self._operations["getHistory"].request(given, wants_masks=True))
            waits = [each["detail"]["waits_for"] for each in page["events"] if each["type"] == "step_waiting"]
            ids |= dict.fromkeys(each.removeprefix(_CHILD) for each in waits if each.startswith(_CHILD))
            after = page["next_after"]
        if len(ids) > limit:
            context.truncated.add(context.selected.key)
        selection = context.selected.selection_for("Execution")
        responses = yield [self._execution_request(id, selection) for id in list(ids)[:limit]]
        for failure in responses:
            if isinstance(failure, GraphqlFailure) and failure.code != "not_found":
                raise failure
        return [each for each in responses if not isinstance(each, GraphqlFailure)]

    def _read_lines(
        self, execution: str, context: ResolverContext, step: str | None, path: list[int] | None = None
    ) -> ResolverGenerator[list[Json]]:
        """Return the last log lines. The `logs` fields of all steps of an execution share one read."""
        last = context.arguments["last"]
        given = {"id": execution} if path is not None else {"id": execution, "step": step, "limit": last or 1}
        logs = yield from fetch_one(self._operations["getLogs"].request(given))
        lines = logs["lines"]
        if path is not None:
            lines = [
                each for each in lines if each["step"] == step and each.get("path", [])[: len(path)] == path
            ]
        if logs["omitted"] or len(lines) > last:
            context.truncated.add(context.selected.key)
        return lines[-last:] if last else []

    def _extend_steps(self) -> None:
        self._types.fields["Step"]["logs"] = field_of(
            GraphQLList(GraphQLNonNull(self._types.named("LogLine"))),
            FieldResolver(
                read=lambda step, context: self._read_lines(
                    step["execution"], context, step["id"], step["path"]
                )
            ),
            "The last lines that the step printed and logged, across all attempts.",
            size_argument(_DEFAULT_LOG_LINES, "last"),
        )

    # ---- workflows --------------------------------------------------------------------------------------------

    def _workflow_request(self, id: str, selection: TypeSelection) -> OperationRequest:
        return self._operations["getWorkflow"].request({"id": id})

    def _extend_workflows(self) -> None:
        operations, connections = self._operations, self._connections
        for kind in (self.workflow, self.version):
            self._add_detail_loader(
                kind,
                {"workflow", "packages"},
                lambda found, selection: self._workflow_request(
                    f"{found['id']}@{found['version']}", selection
                ),
                lambda found, _: "workflow" not in found,  # a summary may have `packages` without it
            )
        self.workflow.description = (
            "A registered workflow at its live version, or at its newest version if none is live."
        )
        self._types.fields["Workflow"] |= {
            "versions": connections.field(
                operations["listWorkflowVersions"],
                of_parent=lambda found: {"id": found["id"]},
                without=("id",),
                item=self.version,
                default=_NESTED_PAGE_SIZE,
            ),
            **{
                name: connections.field(
                    operations[operation],
                    of_parent=lambda found: {"workflow": found["id"]},
                    without=("workflow", "tenant"),
                    default=_NESTED_PAGE_SIZE,
                )
                for name, operation in (("executions", "listExecutions"), ("deadLetters", "listDeadLetters"))
            },
        }
        self._types.fields["WorkflowVersion"] |= {
            "id": field_of(
                GraphQLNonNull(GraphQLID),
                FieldResolver("id", lambda found, _: f"{found['id']}@{found['version']}"),
                "`ID@VERSION`, the form used to start an execution.",
            ),
            "workflowId": field_of(GraphQLNonNull(GraphQLString), FieldResolver("id")),
            "workflow": self._relation_field(
                self.workflow, lambda found: found["id"], "The workflow that this version belongs to."
            ),
        }

    # ---- other types ---------------------------------------------------------------------------------------

    def _dead_letter_request(self, id: str, selection: TypeSelection) -> OperationRequest:
        with_inputs = not selection.props.isdisjoint(("inputs", "item"))
        return self._operations["getDeadLetter"].request({"id": id, "inputs": with_inputs or None})

    def _extend_other_types(self) -> None:
        types, operations = self._types, self._operations
        self._add_detail_loader(
            self.dead_letter,
            {"inputs", "item"},
            lambda found, selection: self._dead_letter_request(found["id"], selection),
        )
        types.fields["DeadLetter"]["workflow"] = self._relation_field(
            self.workflow, _workflow_of, "Null if the definition was sent inline."
        )
        for name in ("DeadLetter", "WaitingApproval", "ScheduleLine"):
            types.fields[types.named(name).name]["execution"] = self._relation_field(
                self.execution,
                lambda found: found.get("execution_id"),
                "Null once the execution's history has been deleted.",
            )
        for name, operation, parameter, prop, props in (
            (
                "Package",
                "getPackage",
                "name",
                "pin",
                "described versions wheels needed_by needed_total in_history lock",
            ),
            ("Draft", "getDraft", "id", "id", "workflow history"),
            ("Decision", "getDecision", "id", "id", "request before move"),
            ("Erasure", "getErasure", "id", "id", "receipt"),
            ("Document", "getDocument", "id", "id", "text"),
            ("Catalogue", "getCatalogue", "name", "name", "invalid packages"),
        ):
            self._add_detail_loader(
                types.named(name), set(props.split()), _detail_request(operations[operation], parameter, prop)
            )
        self._add_detail_loader(
            types.named("Template"),
            {"workflow", "readme", "parameters", "samples", "schedule", "python"},
            lambda found, _: operations["getTemplate"].request(
                {"catalogue": found["catalogue"], "name": found["name"]}
            ),
        )

    def _add_detail_loader(
        self,
        kind: GraphQLObjectType,
        props: set[str] | frozenset[str],
        request: Callable[[Json, TypeSelection], OperationRequest],
        lacks: Callable[[Json, TypeSelection], bool] | None = None,
    ) -> None:
        """Load `props` on demand, and make their fields nullable.

        Without `lacks`, an object that has any of these properties is considered complete.
        """

        def has_none(found: Json, selection: TypeSelection) -> bool:
            return props.isdisjoint(found)

        kind.extensions["whole"] = DetailLoader(frozenset(props), lacks or has_none, request)
        for each in self._types.fields[kind.name].values():
            if each.extensions["how"].prop in props:
                each.type = cast(Any, get_nullable_type(each.type))

    def _relation_field(
        self, kind: GraphQLObjectType, id_of: Callable[[Json], str | None], description: str, needs: str = ""
    ) -> GraphQLField:
        """Return a field that resolves to the related object, or to null if there is none.

        `needs` names the property that `id_of` reads, if a partial object may lack it.
        """

        def read(parent: Json, context: ResolverContext) -> ResolverGenerator[Any]:
            if (id := id_of(parent)) is None:
                return None
            return (
                yield from fetch_optional(
                    self.request_factories[kind.name](id, context.selected.selection_for(kind.name))
                )
            )

        return field_of(kind, FieldResolver(needs, read=read), description)

    def _by_id(self, name: str, kind: GraphQLObjectType) -> GraphQLField:
        operation = self._operations[name]
        return operation.field_of(
            kind, FieldResolver(read=lambda found, _: fetch_one(operation.request({"id": found["id"]}))), {}
        )


def _detail_request(
    operation: ApiOperation, parameter: str, prop: str
) -> Callable[[Json, TypeSelection], OperationRequest]:
    return lambda found, _: operation.request({parameter: found[prop]})


def _workflow_of(found: Json) -> str | None:
    """Return the registered workflow's id, or None for an inline workflow (no version) or a draft (version 0)."""
    return found["workflow_id"] if found["workflow_version"] else None


def _version_of(found: Json) -> str | None:
    return f"{found['workflow_id']}@{found['workflow_version']}" if found["workflow_version"] else None


def _steps(execution: Json, arguments: Json) -> list[Json]:
    status = arguments.get("status")
    steps = [each for each in execution["steps"] if status in (None, each["status"])]
    return [{**each, "execution": execution["id"]} for each in steps[: arguments.get("first")]]


def _error_message(execution: Json, _: Json) -> str | None:
    if "error" not in execution:
        return execution["error_message"]  # type: ignore[no-any-return]
    error = execution["error"]
    if error is None or not error.get("place"):
        return error and error["message"]  # type: ignore[no-any-return]
    item = f" ({error['item']})" if error.get("item") else ""
    return f"{error['place']}{item}: {error['message']}"
