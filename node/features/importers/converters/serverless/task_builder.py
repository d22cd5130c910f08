"""One task while its steps are added: where it has come to, what its expressions see, and where its errors go."""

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
    """What the tasks around one give it. `variables`: expressions of ours, by their names in jq. `functions`: those
    that are being called."""

    variables: Mapping[str, str] = field(default_factory=dict)
    is_caught: bool = False
    functions: tuple[str, ...] = ()

    def with_variables(self, variables: Mapping[str, str]) -> EnclosingScope:
        return replace(self, variables={**self.variables, **variables})


@dataclass(frozen=True, slots=True)
class ServerlessFile:
    """`tasks`: adds a list of tasks, by its JSON pointer. `task`: adds one, by its name and pointer."""

    root: Tree
    paths: PathBuilder
    workflow_input: str
    tasks: Callable[[Any, str, FlowCursor, EnclosingScope], Outcomes]
    task: Callable[[str, str, Tree, FlowCursor, EnclosingScope], Outcomes]
    secret_names: UniqueNameGenerator = field(default_factory=UniqueNameGenerator)
    credentials: dict[str, str] = field(default_factory=dict, repr=False)  # the name of the secret of each

    def resolve(self, section: str, value: Any) -> Any:
        """A text names something of `use`."""
        if not isinstance(value, str):
            return value
        found = fields_of(fields_of(self.root.get("use"), "use").get(section), section).get(value)
        if found is None:
            raise UnsupportedTaskError(f"It names `{value[:60]}`, which `use.{section}` does not have.")
        return found


class ServerlessTaskBuilder:
    """`left`: ways out of it other than to its end. `notes`: sentences on what is different."""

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
        """Adds a step, and gives the expression of its result; the task's data stays. `fails_by`: the kind of error."""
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
        """An expression of a standard error. A step that has run out of time has that of a timeout."""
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
        """Within a `try`, the failure of the last step is this error."""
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
        """Remove the steps that the block added, and restore the task's state, if the block raises NoCounterpart."""
        before = vars(self) | {"notes": list(self.notes)}
        try:
            with self.paths.flow.transaction():
                yield
        except UnsupportedTaskError:
            vars(self).update(before)
            raise

    def fail(self, part: str, error: str, code: str) -> None:
        """A step that raises an error. The way behind it is never taken."""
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
        """The expression of what a program gives for the data, or for `of`. `more`: variables beside the usual."""
        if not program:
            raise UnsupportedTaskError("It has an expression that is empty.")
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
        """Where a program gives neither false nor null, and where it does."""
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
                    "It computes with `$secrets`, which here only stand in a request as they are."
                )
            elif name in ("runtime", "authorization"):
                raise UnsupportedTaskError(f"It reads `${name}`, which has no counterpart here.")
        for name, fields in described.items():
            found[name] = f"{{{', '.join(f'{key}: {value}' for key, value in fields.items())}}}"
        return found

    def _descriptor_field(self, name: str, path: str) -> tuple[str, str]:
        """Not the whole definition: it may have credentials."""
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
            raise UnsupportedTaskError(f"It reads `${name}{path[:60]}`, which has no counterpart here.")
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
            raise UnsupportedTaskError(f"The schema of its {part} is no JSON Schema that stands in the file.")
        document = {
            key: each for key, each in fields_of(schema["document"], "document").items() if key != "$schema"
        }
        text = json.dumps(document)
        self.notes += [
            f"Its schema is checked by draft 7, which passes over `{each}`."
            for each in _NEWER_KEYWORDS
            if f'"{each}":' in text
        ]
        value = self.paths.add_value(self.cursor, self.name_hint(f"{part} value"), of or self.cursor.data)
        self.cursor = replace(value, data=self.cursor.data)
        data = {"schema": escape_templates(document), "strict": True}
        self.step(f"{part} check", "schema_validator", data, error_kind="validation")

    def timeout_s(self) -> float | None:
        """For a step that keeps to it."""
        self.has_used_timeout = True
        if "timeout" not in self.definition:
            return None
        return seconds_of(
            fields_of(self.file.resolve("timeouts", self.definition["timeout"]), "timeout").get("after")
        )
