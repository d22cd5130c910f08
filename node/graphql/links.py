"""How objects lead to each other, and where one gets the properties that it came without.

A field that takes a read of its own is nullable: when that is forbidden or fails, the rest of the answer stands.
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

from node.graphql.failures import Failure, Json
from node.graphql.fields import TYPE, Asking, Chosen, How, Reading, Whole, field_of, if_there, one
from node.graphql.limits import LIST_SIZE
from node.graphql.messages import Request
from node.graphql.operations import Operation
from node.graphql.paging import Connections, first
from node.graphql.types import Types

_NOT_IN_LISTS: Final = frozenset(
    {
        *("workflow_version", "workflow_label", "node_results", "final_output", "error", "priority"),
        *("parent", "origin", "started_by", "expected_end", "waited_for_regions_s"),
    }
)
_WITH_STEPS: Final = frozenset({"steps", "usage"})
_MAY_BE_MARKED: Final = frozenset({"node_results", "final_output", "inputs", "error", "error_message"})
_ENDED: Final = frozenset({"completed", "failed", "cancelled", "terminated"})
_CHILD: Final = "child "
_EVENTS_PIECE: Final = 500
_LINES: Final = 20
_FEW: Final = 20

Ask = Callable[[str, Chosen], Request]


class Links:
    """Adds to the types of one schema; `query` has the fields of `Query` that differ from their operations."""

    def __init__(self, types: Types, operations: Mapping[str, Operation], connections: Connections) -> None:
        self._types = types
        self._operations = operations
        self._connections = connections
        self.execution = types.named("Execution")
        self.workflow = types.named("Workflow")
        self.letter = types.named("DeadLetter")
        self.version = types.object_of("WorkflowVersion", types.resolved({"$ref": "Workflow"})[0], "Workflow")
        self._node = GraphQLInterfaceType(
            "Node",
            {"id": field_of(GraphQLNonNull(GraphQLID), How("id"))},
            description="What `node` finds by its id. Ids of other types, as of steps, may repeat.",
        )
        self.asks: dict[str, Ask] = {
            "Execution": self._ask_execution,
            "DeadLetter": self._ask_letter,
            "Workflow": self._ask_workflow,
            "WorkflowVersion": self._ask_workflow,
        }
        """By type: the request for the one with this id, of which this is selected."""
        for name in self.asks:
            types.interfaces[name] = [self._node]
        self._of_executions()
        self._of_steps()
        self._of_workflows()
        self._of_others()

    def query(self) -> dict[str, GraphQLField]:
        """By name."""
        workflow, execution = self._operations["getWorkflow"], self._operations["getExecution"]

        def read_execution(_: Any, asking: Asking) -> Reading[Any]:
            return one(
                self._ask_execution(asking.arguments["id"], asking.selected.of("Execution"), asking.arguments)
            )

        def read_letter(_: Any, asking: Asking) -> Reading[Any]:
            return one(self._ask_letter(asking.arguments["id"], asking.selected.of("DeadLetter")))

        def read_workflow(_: Any, asking: Asking) -> Reading[Any]:
            if "@" in asking.arguments["id"]:
                raise Failure("invalid_value", "id: this names a version", "Ask `workflowVersion` for it.")
            return one(workflow.request(asking.arguments))

        letter = self._operations["getDeadLetter"]
        read_version = How(read=lambda _, asking: one(workflow.request(asking.arguments)))
        return {
            "execution": execution.field_of(
                self.execution, How(read=read_execution), execution.arguments(("steps", "inputs"))
            ),
            "deadLetter": letter.field_of(self.letter, How(read=read_letter), letter.arguments(("inputs",))),
            "workflow": workflow.field_of(
                self.workflow,
                How(read=read_workflow),
                workflow.arguments(("version",)),
                "A registered workflow.",
            ),
            "workflowVersion": workflow.field_of(self.version, read_version, workflow.arguments()),
            "workflowVersions": self._connections.field(
                self._operations["listWorkflowVersions"], item=self.version
            ),
            "node": field_of(
                self._node,
                How(read=self._read_node),
                "An execution, a dead letter, a workflow or one of its versions; null if there is none with this id.",
                {"id": GraphQLArgument(GraphQLNonNull(GraphQLID))},
            ),
        }

    def _read_node(self, _: Any, asking: Asking) -> Reading[Json | None]:
        """A workflow may be called as an execution or a letter is: these come first."""
        id = asking.arguments["id"]
        kinds = ["Execution"] if re.fullmatch("[0-9a-f]{26}", id) else []
        kinds += ["DeadLetter"] if re.fullmatch("dl-[0-9]{1,18}", id) else []
        kinds += ["WorkflowVersion"] if re.fullmatch("[^@]+@[1-9][0-9]{0,14}", id) else []
        kinds += ["Workflow"] if "@" not in id else []
        for kind in kinds:
            try:
                found = yield from if_there(self.asks[kind](id, asking.selected.of(kind)))
            except Failure as failure:
                if kind == kinds[0] or failure.status != 403:  # else hardly a workflow was meant
                    raise
                return None
            if found is not None:
                return {**found, TYPE: kind}
        return None

    # ---- executions -------------------------------------------------------------------------------------------

    def _ask_execution(self, id: str, chosen: Chosen, more: Json | None = None) -> Request:
        """Marked values are opened, and recorded as seen, only where one may be shown."""
        steps = [each.of("Step") for each in chosen.fields if each.how.prop == "steps"]
        shows = not chosen.props.isdisjoint(_MAY_BE_MARKED) or any("error" in each.props for each in steps)
        given = {
            **(more or {}),
            "id": id,
            "steps": not chosen.props.isdisjoint(_WITH_STEPS) or None,
            "inputs": "inputs" in chosen.props or None,
        }
        return self._operations["getExecution"].request(given, wants_masks=not shows)

    def _of_executions(self) -> None:
        def lacks(found: Json, chosen: Chosen) -> bool:
            return (
                ("priority" not in found and not chosen.props.isdisjoint(_NOT_IN_LISTS))
                or ("steps" not in found and not chosen.props.isdisjoint(_WITH_STEPS))
                or ("inputs" not in found and "inputs" in chosen.props)
            )

        self._whole(
            self.execution,
            _NOT_IN_LISTS | _WITH_STEPS | {"inputs"},
            lambda found, chosen: self._ask_execution(found["id"], chosen),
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
                How("error_message", _error_message),
                "The error in one line, as lists have it.",
            ),
            "steps": field_of(
                fields["steps"].type,
                How("steps", _steps),
                "The state of each step, in the order of the plan.",
                {"status": GraphQLArgument(status), **first(None)},
            ),
            "events": self._connections.field(
                operations["getHistory"], of_parent=lambda found: {"id": found["id"]}, without=("id",)
            ),
            "logs": field_of(
                GraphQLList(GraphQLNonNull(lines)),
                How(
                    read=lambda found, asking: self._read_lines(
                        found["id"], asking, asking.arguments.get("step")
                    )
                ),
                "The last lines that its steps printed and logged.",
                step | first(_LINES, "last"),
            ),
            "why": self._by_id("explainExecution", self._types.named("Why")),
            "definition": self._by_id("getExecutionDefinition", self._types.named("ExecutionDefinition")),
            "workflow": self._to(
                self.workflow,
                _workflow_of,
                "The registered workflow; null for one that was sent along, or is deleted.",
                "workflow_version",
            ),
            "version": self._to(
                self.version, _version_of, "The version of it that this runs.", "workflow_version"
            ),
            "parent": self._to(
                self.execution,
                lambda found: found.get("parent"),
                "That whose step has started this one.",
                "parent",
            ),
            "origin": self._to(
                self.execution,
                lambda found: found.get("origin"),
                "That which this one was forked from.",
                "origin",
            ),
            "children": field_of(
                GraphQLList(GraphQLNonNull(self.execution)),
                How(read=self._read_children),
                "Those that its `sub_workflow` steps have started, as its history names them; oldest first.",
                first(LIST_SIZE),
            ),
            "deadLetters": self._connections.field(
                operations["listDeadLetters"],
                of_parent=lambda found: None if found["status"] in _ENDED else {"execution": found["id"]},
                without=("execution", "workflow", "tenant"),
                default=LIST_SIZE,
            ),
        }

    def _read_children(self, parent: Json, asking: Asking) -> Reading[list[Json]]:
        wanted = asking.arguments["first"]
        ids: dict[str, None] = {}
        after = 0
        while after is not None and len(ids) < wanted:
            given = {"id": parent["id"], "after": after, "limit": _EVENTS_PIECE}
            page = yield from one(self._operations["getHistory"].request(given, wants_masks=True))
            waits = [each["detail"]["waits_for"] for each in page["events"] if each["type"] == "step_waiting"]
            ids |= dict.fromkeys(each.removeprefix(_CHILD) for each in waits if each.startswith(_CHILD))
            after = page["next_after"]
        chosen = asking.selected.of("Execution")
        answers = yield [self._ask_execution(id, chosen) for id in list(ids)[:wanted]]
        for failure in answers:
            if isinstance(failure, Failure) and failure.code != "not_found":
                raise failure
        return [each for each in answers if not isinstance(each, Failure)]

    def _read_lines(
        self, execution: str, asking: Asking, step: str | None, path: list[int] | None = None
    ) -> Reading[list[Json]]:
        """All steps of an execution share one read."""
        last = asking.arguments["last"]
        given = {"id": execution} if path is not None else {"id": execution, "step": step, "limit": last or 1}
        lines = (yield from one(self._operations["getLogs"].request(given)))["lines"]
        if path is not None:
            lines = [
                each for each in lines if each["step"] == step and each.get("path", [])[: len(path)] == path
            ]
        return lines[-last:] if last else []

    def _of_steps(self) -> None:
        self._types.fields["Step"]["logs"] = field_of(
            GraphQLList(GraphQLNonNull(self._types.named("LogLine"))),
            How(
                read=lambda step, asking: self._read_lines(
                    step["execution"], asking, step["id"], step["path"]
                )
            ),
            "The last lines that it printed and logged, in all attempts.",
            first(_LINES, "last"),
        )

    # ---- workflows --------------------------------------------------------------------------------------------

    def _ask_workflow(self, id: str, chosen: Chosen) -> Request:
        return self._operations["getWorkflow"].request({"id": id})

    def _of_workflows(self) -> None:
        operations, connections = self._operations, self._connections
        for kind in (self.workflow, self.version):
            self._whole(
                kind,
                {"workflow", "packages"},
                lambda found, chosen: self._ask_workflow(f"{found['id']}@{found['version']}", chosen),
                lambda found, _: "workflow" not in found,  # a line of a list may have `packages` without it
            )
        self.workflow.description = "A registered workflow, at its live version; one without, at its newest."
        self._types.fields["Workflow"] |= {
            "versions": connections.field(
                operations["listWorkflowVersions"],
                of_parent=lambda found: {"id": found["id"]},
                without=("id",),
                item=self.version,
                default=_FEW,
            ),
            **{
                name: connections.field(
                    operations[operation],
                    of_parent=lambda found: {"workflow": found["id"]},
                    without=("workflow", "tenant"),
                    default=_FEW,
                )
                for name, operation in (("executions", "listExecutions"), ("deadLetters", "listDeadLetters"))
            },
        }
        self._types.fields["WorkflowVersion"] |= {
            "id": field_of(
                GraphQLNonNull(GraphQLID),
                How("id", lambda found, _: f"{found['id']}@{found['version']}"),
                "`ID@VERSION`, as starts take it.",
            ),
            "workflowId": field_of(GraphQLNonNull(GraphQLString), How("id")),
            "workflow": self._to(self.workflow, lambda found: found["id"], "That which it is a version of."),
        }

    # ---- others -----------------------------------------------------------------------------------------------

    def _ask_letter(self, id: str, chosen: Chosen) -> Request:
        with_inputs = not chosen.props.isdisjoint(("inputs", "item"))
        return self._operations["getDeadLetter"].request({"id": id, "inputs": with_inputs or None})

    def _of_others(self) -> None:
        types, operations = self._types, self._operations
        self._whole(
            self.letter, {"inputs", "item"}, lambda found, chosen: self._ask_letter(found["id"], chosen)
        )
        types.fields["DeadLetter"]["workflow"] = self._to(
            self.workflow, _workflow_of, "Null if it was sent along."
        )
        for name in ("DeadLetter", "WaitingApproval", "ScheduleLine"):
            types.fields[types.named(name).name]["execution"] = self._to(
                self.execution, lambda found: found.get("execution_id"), "Null once its history is gone."
            )
        for name, operation, parameter, prop, props in (
            ("Package", "getPackage", "name", "pin", "described versions wheels needed_by needed_total lock"),
            ("Draft", "getDraft", "id", "id", "workflow history"),
            ("Decision", "getDecision", "id", "id", "request before move"),
            ("Erasure", "getErasure", "id", "id", "receipt"),
            ("Document", "getDocument", "id", "id", "text"),
            ("Catalogue", "getCatalogue", "name", "name", "invalid packages"),
        ):
            self._whole(
                types.named(name), set(props.split()), _asking(operations[operation], parameter, prop)
            )
        self._whole(
            types.named("Template"),
            {"workflow", "readme", "parameters", "samples", "schedule", "python"},
            lambda found, _: operations["getTemplate"].request(
                {"catalogue": found["catalogue"], "name": found["name"]}
            ),
        )

    def _whole(
        self,
        kind: GraphQLObjectType,
        props: set[str] | frozenset[str],
        request: Callable[[Json, Chosen], Request],
        lacks: Callable[[Json, Chosen], bool] | None = None,
    ) -> None:
        """Without `lacks`, one that has any of these properties has all that it can have."""

        def has_none(found: Json, chosen: Chosen) -> bool:
            return props.isdisjoint(found)

        kind.extensions["whole"] = Whole(frozenset(props), lacks or has_none, request)
        for each in self._types.fields[kind.name].values():
            if each.extensions["how"].prop in props:
                each.type = cast(Any, get_nullable_type(each.type))

    def _to(
        self, kind: GraphQLObjectType, id_of: Callable[[Json], str | None], about: str, needs: str = ""
    ) -> GraphQLField:
        """Null where there is none. `needs`: the property that `id_of` goes by, if an object may come without it."""

        def read(parent: Json, asking: Asking) -> Reading[Any]:
            if (id := id_of(parent)) is None:
                return None
            return (yield from if_there(self.asks[kind.name](id, asking.selected.of(kind.name))))

        return field_of(kind, How(needs, read=read), about)

    def _by_id(self, name: str, kind: GraphQLObjectType) -> GraphQLField:
        operation = self._operations[name]
        return operation.field_of(
            kind, How(read=lambda found, _: one(operation.request({"id": found["id"]}))), {}
        )


def _asking(operation: Operation, parameter: str, prop: str) -> Callable[[Json, Chosen], Request]:
    return lambda found, _: operation.request({parameter: found[prop]})


def _workflow_of(found: Json) -> str | None:
    """What was sent along has no version, and a draft has 0."""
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
