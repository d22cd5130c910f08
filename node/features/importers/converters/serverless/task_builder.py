"""Builds the steps of one task, and tracks its position, the variables in scope and its error paths."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any, Final

from node.features.importers.converters.builder import UniqueNameGenerator
from node.features.importers.converters.report import NOT_CARRIED_OVER, Tree, escape_templates
from node.features.importers.converters.serverless.expressions import (
    escape_jq_braces,
    filter_of,
    parenthesize,
    variables_in,
)
from node.features.importers.converters.serverless.paths import (
    ERROR,
    FlowCursor,
    Outcomes,
    PathBuilder,
    merge_outcomes,
)
from node.features.importers.converters.serverless.syntax import UnsupportedTaskError, fields_of, seconds_of

ERROR_TYPE_PREFIX: Final = "https://serverlessworkflow.io/spec/1.0.0/errors/"
_STATUSES: Final = {
    "validation": 400,
    "expression": 400,
    "timeout": 408,
    "communication": 500,
    "runtime": 500,
}
_NEWER_KEYWORDS: Final = (
    "prefixItems",
    "dependentRequired",
    "dependentSchemas",
    "unevaluatedItems",
    "unevaluatedProperties",
    "minContains",
    "maxContains",
    "$dynamicRef",
)


@dataclass(frozen=True, slots=True)
class EnclosingScope:
    """The scope that a task inherits from its enclosing tasks.

    `variables` maps jq variable names to native expressions. `functions` is the stack of functions being called.
    """

    variables: Mapping[str, str] = field(default_factory=dict)
    is_caught: bool = False
    functions: tuple[str, ...] = ()

    def with_variables(self, variables: Mapping[str, str]) -> EnclosingScope:
        return replace(self, variables={**self.variables, **variables})


@dataclass(frozen=True, slots=True)
class ServerlessFile:
    """State that all tasks of a file share.

    The callback `tasks` converts a task list, given its JSON pointer. `task` converts one task, given its name and
    pointer.
    """

    root: Tree
    paths: PathBuilder
    workflow_input: str
    tasks: Callable[[Any, str, FlowCursor, EnclosingScope], Outcomes]
    task: Callable[[str, str, Tree, FlowCursor, EnclosingScope], Outcomes]
    secret_names: UniqueNameGenerator = field(default_factory=UniqueNameGenerator)
    credentials: dict[str, str] = field(default_factory=dict, repr=False)  # credential -> secret name

    def resolve(self, section: str, value: Any) -> Any:
        """Look up a string in `use.SECTION`. Any other value is returned unchanged."""
        if not isinstance(value, str):
            return value
        found = fields_of(fields_of(self.root.get("use"), "use").get(section), section).get(value)
        if found is None:
            raise UnsupportedTaskError(f"It refers to `{value[:60]}`, which is not in `use.{section}`.")
        return found


class ServerlessTaskBuilder:
    """Adds the steps of one task.

    `early_exits` holds the paths that leave the task without completing it. `notes` describes differences, for the
    report.
    """

    def __init__(
        self,
        file: ServerlessFile,
        name: str,
        pointer: str,
        definition: Tree,
        cursor: FlowCursor,
        scope: EnclosingScope,
    ) -> None:
        self.file, self.paths = file, file.paths
        self.name, self.pointer, self.definition = name, pointer, definition
        self.cursor, self.scope = cursor, scope
        self.raw_input = self.input = cursor.data
        self.output: str | None = None
        self.early_exits: Outcomes = {}
        self.notes: list[str] = []
        self.has_used_timeout = False

    def name_hint(self, part: str = "") -> str:
        return f"{self.name[:40]} {part}".strip() or "workflow"

    def step(self, part: str, step_type: str, data: Tree, *, error_kind: str = "", step_id: str = "") -> str:
        """Add a step and return the expression for its result, without changing the task's data.

        `error_kind` is the standard error that a failure of the step becomes.
        """
        flow = self.paths.flow
        step_id = flow.put(step_id or flow.new_id(self.name_hint(part)), step_type, data)
        if self.cursor.step:
            flow.edge(self.cursor.step, step_id, self.cursor.port)
        self.cursor = replace(self.cursor, step=step_id, port="")
        if error_kind:
            self.route_failure(self.error(error_kind, "input.error.message"))
        return f"node.{step_id}"

    def set_data(self, data: str) -> None:
        self.cursor = replace(self.cursor, data=data)

    def add_early_exits(self, outcomes: Outcomes) -> None:
        self.early_exits = merge_outcomes(self.early_exits, outcomes)

    def error(self, kind: str, detail: str, status: str = "") -> str:
        """Return an expression for a standard error. A communication step that times out gives a timeout error."""
        fields = f"detail: {detail}, instance: {json.dumps(self.pointer or '/')}"

        def of(kind: str) -> str:
            head = (
                f'type: "{ERROR_TYPE_PREFIX}{kind}", status: '
                f'{status or _STATUSES[kind]}, title: "{kind.title()} Error"'
            )
            return f"{{{head}, {fields}}}"

        if kind == "communication" and not status:
            return f'input.error.code == "timeout" ? {of("timeout")} : {of(kind)}'
        return of(kind)

    def route_failure(self, error: str) -> None:
        """Inside a `try`, turn a failure of the last step into `error`."""
        if self.scope.is_caught:
            failed = replace(self.cursor, port="error")
            self.add_early_exits(
                {ERROR: [self.paths.add_value(failed, f"{self.cursor.step[:50]} error", error)]}
            )

    def catch_unless_placeholder(self, kind: str) -> None:
        """Pass a failure of the last step to the enclosing `try`, unless a placeholder caused it."""
        if not self.scope.is_caught:
            return
        paths = self.paths
        failure = paths.add_value(
            replace(self.cursor, port="error"), self.name_hint("failure"), "input.error"
        )
        catchable, other = paths.branch(
            failure, self.name_hint("is whole"), f'{failure.data}.code != "{NOT_CARRIED_OVER}"'
        )
        data = {"code": NOT_CARRIED_OVER, "message": f"{{{{ {failure.data}.message }}}}"}
        never = paths.add_step(other, self.name_hint("is not whole"), "fail", data)
        error = self.error(kind, f"{failure.data}.message")
        self.add_early_exits({ERROR: [paths.add_value(catchable, self.name_hint("error"), error), never]})

    @contextmanager
    def rollback_on_error(self) -> Iterator[None]:
        """Remove the block's steps and restore the task's state if the block raises `UnsupportedTaskError`."""
        before = vars(self) | {"notes": list(self.notes)}
        try:
            with self.paths.flow.transaction():
                yield
        except UnsupportedTaskError:
            vars(self).update(before)
            raise

    def fail(self, part: str, error: str, code: str) -> None:
        """Add a step that raises `error`. The path after it is never taken."""
        self.step(part, "fail", {"code": code, "message": f"{{{{ toJson({error}) }}}}"})
        self.route_failure(error)

    def jq(
        self,
        part: str,
        program: str,
        *,
        of: str = "",
        more: Mapping[str, str] | None = None,
        step_id: str = "",
    ) -> str:
        """Apply a jq program to the task's data, or to `of`, and return the expression for the result.

        `more` holds additional variables.
        """
        if not program:
            raise UnsupportedTaskError("It has an empty expression.")
        given = of or self.cursor.data
        variables = self._variables(program, more or {})
        if program == ".":
            return given
        if program[:1] == "$" and program[1:] in variables:
            return variables[program[1:]]
        data: Tree = {"program": escape_jq_braces(program), "input": f"{{{{ {given} }}}}"}
        if variables:
            data["variables"] = {name: f"{{{{ {value} }}}}" for name, value in variables.items()}
        return self.step(part, "jq.run", data, error_kind="expression", step_id=step_id)

    def branch(
        self, part: str, program: str, *, more: Mapping[str, str] | None = None
    ) -> tuple[FlowCursor, FlowCursor]:
        """Branch on a jq program. Return the cursor for a truthy result, and the cursor for false or null."""
        holds = self.jq(part, f"if {parenthesize(program)} then true else false end", more=more)
        return self.paths.branch(self.cursor, self.name_hint(f"{part} holds"), f"{holds} == true")

    def _variables(self, program: str, more: Mapping[str, str]) -> dict[str, str]:
        known = {"context": self.cursor.context, "input": self.input, **self.scope.variables, **more}
        if self.output is not None:
            known.setdefault("output", self.cursor.data)
        found: dict[str, str] = {}
        described: dict[str, dict[str, str]] = {}
        for name, path in variables_in(program):
            if name in known:
                found[name] = known[name]
            elif name in ("workflow", "task"):
                described.setdefault(name, {}).update([self._descriptor_field(name, path)])
            elif name == "secrets":
                raise UnsupportedTaskError(
                    "It uses `$secrets` in a computation, but secrets can only be used unchanged in a "
                    "request."
                )
            elif name in ("runtime", "authorization"):
                raise UnsupportedTaskError(f"It reads `${name}`, which is not supported.")
        for name, fields in described.items():
            found[name] = f"{{{', '.join(f'{key}: {value}' for key, value in fields.items())}}}"
        return found

    def _descriptor_field(self, name: str, path: str) -> tuple[str, str]:
        """Return the name and expression of a field of `$workflow` or `$task`.

        The full definition is not available, because it may contain credentials.
        """
        key = "".join(path.split(".")[1:2])
        if name == "workflow" and path == ".definition.document":
            return key, json.dumps({"document": self.file.root["document"]})
        fields = {
            "workflow": {"id": "execution.id", "input": self.file.workflow_input},
            "task": {
                "name": json.dumps(self.name),
                "reference": json.dumps(self.pointer),
                "input": self.raw_input,
                "output": self.output or "null",
            },
        }[name]
        if key not in fields:
            raise UnsupportedTaskError(f"It reads `${name}{path[:60]}`, which is not supported.")
        return key, fields[key]

    def process_input(self) -> None:
        given = fields_of(self.definition.get("input"), "input", ("schema", "from"))
        self._add_schema_check("input", given)
        if "from" in given:
            self.set_data(self.jq("input", filter_of(given["from"])))
        self.input = self.cursor.data

    def process_output(self) -> None:
        self.transform_output()
        self.export()

    def transform_output(self) -> None:
        output = fields_of(self.definition.get("output"), "output", ("schema", "as"))
        self.output = self.cursor.data
        if "as" in output:
            self.set_data(self.jq("output", filter_of(output["as"])))
        self._add_schema_check("output", output)

    def export(self) -> None:
        export = fields_of(self.definition.get("export"), "export", ("schema", "as"))
        if "as" in export:
            context = self.jq("export", filter_of(export["as"]))
            self.cursor = replace(self.cursor, context=context)
        self._add_schema_check("export", export, of=self.cursor.context)

    def _add_schema_check(self, part: str, given: Tree, *, of: str = "") -> None:
        if "schema" not in given:
            return
        schema = fields_of(given["schema"], "schema", ("format", "document"))
        if not str(schema.get("format", "json")).startswith("json") or "document" not in schema:
            raise UnsupportedTaskError(f"The schema of its {part} is not an inline JSON Schema.")
        document = {
            key: each for key, each in fields_of(schema["document"], "document").items() if key != "$schema"
        }
        text = json.dumps(document)
        self.notes += [
            f"Its schema is validated as draft 7, which ignores `{each}`."
            for each in _NEWER_KEYWORDS
            if f'"{each}":' in text
        ]
        value = self.paths.add_value(self.cursor, self.name_hint(f"{part} value"), of or self.cursor.data)
        self.cursor = replace(value, data=self.cursor.data)
        data = {"schema": escape_templates(document), "strict": True}
        self.step(f"{part} check", "schema_validator", data, error_kind="validation")

    def timeout_s(self) -> float | None:
        """Return the task's timeout in seconds, if any, and record that a step enforces it."""
        self.has_used_timeout = True
        if "timeout" not in self.definition:
            return None
        return seconds_of(
            fields_of(self.file.resolve("timeouts", self.definition["timeout"]), "timeout").get("after")
        )
