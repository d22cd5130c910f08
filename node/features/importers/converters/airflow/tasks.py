"""Converts an Airflow task to an equivalent step, a stub or a failing placeholder."""

from __future__ import annotations

import ast
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import PurePosixPath
from typing import Any, Final, Literal

from node.features.importers.converters.airflow.constant_folding import NotConstantError, ZonedDateTime
from node.features.importers.converters.airflow.dates import (
    DATE_FILTERS,
    DATE_NAMES,
    MANUAL_RUN,
    date_expression,
)
from node.features.importers.converters.airflow.library import bind_arguments
from node.features.importers.converters.airflow.model import (
    AirflowTask,
    Dag,
    DagParameter,
    PythonDefinition,
    UnresolvedValue,
    XComArg,
)
from node.features.importers.converters.airflow.settings import (
    json_constants,
    parameter_defaults,
    seconds_of,
    to_json_value,
    unsupported_options,
)
from node.features.importers.converters.airflow.source import DagSource
from node.features.importers.converters.airflow.stubs import StubPackage
from node.features.importers.converters.builder import FlowBuilder, UniqueNameGenerator
from node.features.importers.converters.report import ImportPrerequisite, Tree, escape_templates, failing_step

_RETRY_DELAY_S: Final = 300
_RETRY_DELAY_MAX_S: Final = 86_400
_POLICY_OPTIONS: Final = frozenset(
    {
        "retries",
        "retry_delay",
        "retry_exponential_backoff",
        "max_retry_delay",
        "execution_timeout",
        "trigger_rule",
    }
)
_COMMON_OPTIONS: Final = frozenset(
    _POLICY_OPTIONS
    | {"multiple_outputs", "do_xcom_push", "on_failure_fail_dagrun", "ignore_downstream_trigger_rules"}
    | {"provide_context", "deferrable", "mode", "poke_interval"}
)
_BASE_OPERATOR_OPTIONS: Final = re.compile(
    "depends_on_past|wait_for_.*|pool.*|priority_weight|weight_rule|queue|email.*|sla|on_.*_callback|(in|out)lets"
    "|(pre|post)_execute|executor.*|max_active_tis.*|retry_policy|run_as_user|end_date|params|map_index_template"
)
"""Options that every operator accepts, as opposed to the arguments of a specific operator."""
_JINJA: Final = re.compile(
    rf"\{{\{{\s*(?:params\.([A-Za-z_]\w*)|(run_id)|({'|'.join(DATE_NAMES)})(?:\s*\|\s*({'|'.join(DATE_FILTERS)}))?)\s*\}}\}}",
    re.ASCII,
)
_RETURNS: Final = {
    "": "the task's result, which Airflow would store as its XCom",
    "branch": "the task_id to continue with, an array of them, or null",
    "short_circuit": "true if the downstream tasks are to run, or else false",
}
_STUB_DOCSTRINGS: Final = {
    "": "The body of a task.",
    "branch": "A branch: returns the id of the task to continue with (as named in the DAG), a list of ids, "
    "or None.",
    "short_circuit": "Returns whether the downstream tasks run.",
}

BranchKind = Literal["", "branch", "short_circuit"]


@dataclass
class ConvertedTask:
    """The steps that a task was converted to.

    `step` does the work, or is the loop around it. Downstream edges leave from `port`. `result` is an expression for
    the task's result.
    """

    step: str
    port: str
    result: str
    steps: list[str]
    refusal: str = ""
    differences: list[str] = field(default_factory=list)


def branch_kind(task: AirflowTask) -> BranchKind:
    """Return how the task's result selects the downstream tasks that run."""
    names = " ".join((task.kind, *(task.code.bases if task.code else ()))).lower().replace("_", "")
    if "shortcircuit" in names or "latestonly" in names:
        return "short_circuit"
    return "branch" if "branch" in names else ""


class AirflowTaskConverter:
    """Converts the tasks of one DAG. A task must be added after the tasks whose results it reads."""

    def __init__(
        self,
        dag: Dag,
        flow: FlowBuilder,
        source: DagSource,
        stubs: StubPackage,
        workflow_ids: Mapping[str, str],
    ) -> None:
        self._defaults = parameter_defaults(dag)
        self.converted: dict[AirflowTask, ConvertedTask] = {}
        self._flow = flow
        self._source = source
        self._stubs = stubs
        self._workflow_ids = workflow_ids

    def add(self, task: AirflowTask, step: str) -> ConvertedTask:
        """Add the task's steps, without edges to other tasks."""
        converted = self.converted[task] = ConvertedTask(step, "", f"node.{step}", [step])
        mapped_arguments: dict[str, str] = {}
        if task.mapped:
            mapped_arguments = self._loop(task, converted)
            converted.steps.append(step := self._flow.new_id(f"{step[:50]}_one"))
            self._flow.edge(converted.step, step, "item")
        kind, data, read = self._step(task, converted, mapped_arguments)
        keys: Tree = {"label": task.id}
        if kind == "fail":
            keys["_source"] = self._original(task, converted, mapped_arguments)
        if policy := _policy(task.options, converted):
            keys["policy"] = policy
        self._flow.put(step, kind, data, **keys)
        for name, value in task.options.items():
            if name.endswith("conn_id") and isinstance(value, str):
                about = f"The Airflow connection {value[:80]}, for the step that replaces {task.id}."
                builder = self._flow.builder
                builder.require(ImportPrerequisite("connection", builder.connection_name(value), about))
        if others := unsupported_options(task.options, _COMMON_OPTIONS | read):
            converted.differences.append(f"Not supported: {', '.join(others)[:300]}.")
        return converted

    def _original(
        self, task: AirflowTask, converted: ConvertedTask, mapped_arguments: dict[str, str]
    ) -> Tree:
        """Return the `_source` of a placeholder: the code, its evaluated arguments, and any constants they need."""

        def shown(value: Any) -> Any:
            if isinstance(value, (UnresolvedValue, PythonDefinition)):
                return {"python": self._source.snippet(value.node)}
            if isinstance(value, str) and _has_other_jinja(value):
                return value
            return self._field(value, converted)

        arguments = {}
        for name, value in task.options.items():
            if name == "params" or not (name in _POLICY_OPTIONS or _BASE_OPERATOR_OPTIONS.fullmatch(name)):
                try:
                    arguments[name] = to_json_value(value, shown)
                except NotConstantError:
                    converted.differences.append(
                        f"Its argument {name[:80]} is only in the code, because it is not JSON."
                    )
        arguments |= {name: f"{{{{ {each} }}}}" for name, each in mapped_arguments.items()}
        original = {"code": self._source.snippet(task.node), "arguments": arguments}
        return original | ({"constants": constants} if (constants := json_constants(task.constants)) else {})

    def _step(
        self, task: AirflowTask, converted: ConvertedTask, mapped_arguments: dict[str, str]
    ) -> tuple[str, Tree, frozenset[str]]:
        """Return the step's type, its data, and the names of the options that they cover."""
        options = task.options
        specific = {
            name
            for name in unsupported_options(options, _COMMON_OPTIONS)
            if not _BASE_OPERATOR_OPTIONS.fullmatch(name)
        }
        function = options.get("python_callable")
        if task.code is not None and task.kind[0] == "@":
            return *self._stub(task, converted, task.code, task.arguments, mapped_arguments), frozenset()
        if task.code is not None:
            given = {
                name: value
                for name, value in options.items()
                if name in specific or name in _parameters(task.code)
            }
            return *self._stub(task, converted, task.code, given, mapped_arguments), frozenset(given)
        if isinstance(function, PythonDefinition):
            positional, named = options.get("op_args") or [], options.get("op_kwargs") or {}
            given = (
                bind_arguments(function, list(positional))
                if isinstance(positional, (list, tuple))
                else {"op_args": positional}
            )
            given |= (
                {str(key): each for key, each in named.items()}
                if isinstance(named, dict)
                else {"op_kwargs": named}
            )
            return *self._stub(task, converted, function, given, mapped_arguments), frozenset(
                {"python_callable", "op_args", "op_kwargs"}
            )
        if not mapped_arguments and (found := self._counterpart(task, converted)):
            return found
        what = "runs a command on a worker" if task.kind == "BashOperator" else "is not supported"
        if function is not None:
            what = "calls Python code that is not in the file"
        converted.refusal = (
            f"{task.kind[:80]} {what}: substitute your own step for it. Copy the values and templates that "
            f"it needs from `_source.arguments`. It must return {_RETURNS[branch_kind(task)]}."
        )
        return (
            "fail",
            failing_step("", f"{task.id} is not carried over. {converted.refusal}", None)["data"],
            frozenset(specific),
        )

    def _counterpart(
        self, task: AirflowTask, converted: ConvertedTask
    ) -> tuple[str, Tree, frozenset[str]] | None:
        options = task.options
        if task.kind in ("EmptyOperator", "DummyOperator"):
            return "expression", {"expression": "null"}, frozenset()
        span = options.get("delta", options.get("time_to_wait"))
        if task.kind in ("TimeDeltaSensor", "TimeDeltaSensorAsync", "WaitSensor") and isinstance(
            span, timedelta
        ):
            if task.kind != "WaitSensor":
                converted.differences.append(
                    "The wait starts when the step is reached, not at the run's scheduled time."
                )
            return "delay", {"duration": max(0, span.total_seconds())}, frozenset({"delta", "time_to_wait"})
        other, given = options.get("trigger_dag_id"), options.get("conf") or {}
        if (
            task.kind == "TriggerDagRunOperator"
            and isinstance(other, str)
            and "{" not in other
            and isinstance(given, dict)
        ):
            workflow_id = self._workflow_ids.get(other) or UniqueNameGenerator("-", "workflow").new(other)
            if other not in self._workflow_ids:
                about = f"The DAG {other[:80]}: import it too, and register it under this id."
                self._flow.builder.require(ImportPrerequisite("workflow", workflow_id, about))
            if options.get("wait_for_completion") is not True:
                converted.differences.append(
                    "It waits for the other workflow, and fails if that workflow fails."
                )
            data = {"workflow_id": workflow_id, "inputs": self._fields(given, converted)}
            return "sub_workflow", data, frozenset({"trigger_dag_id", "conf", "wait_for_completion"})
        return None

    def _stub(
        self,
        task: AirflowTask,
        converted: ConvertedTask,
        code: PythonDefinition,
        given: dict[str, Any],
        mapped_arguments: dict[str, str],
    ) -> tuple[str, Tree]:
        values = self._fields(given, converted) | {
            name: f"{{{{ {each} }}}}" for name, each in mapped_arguments.items()
        }
        if "params" in _parameters(code):
            values.setdefault("params", "{{ inputs }}")
        for date in _context_dates(code):
            converted.differences.append(MANUAL_RUN)
            values.setdefault(date, f"{{{{ {date_expression(date)} }}}}")
        kind, fields = self._stubs.step_of(code, _STUB_DOCSTRINGS[branch_kind(task)], values)
        name = kind.partition(".")[2]
        converted.refusal = (
            f"Its Python code becomes the stub {name} in {self._stubs.module_path}, which fails until it is "
            "filled in. It receives the step's fields as arguments, and must return "
            f"{_RETURNS[branch_kind(task)]}."
        )
        return kind, {fields[name]: value for name, value in values.items()}

    def _loop(self, task: AirflowTask, converted: ConvertedTask) -> dict[str, str]:
        """Add a loop over all combinations of the mapped arguments, and return each one's expression in the body."""
        lists = {name: self._expression(value, converted) for name, value in task.mapped.items()}
        first, *others = lists.values()
        items = f"{first}.map(each => [each])" if others else first
        for other in others:
            items = f"flatten({items}.map(some => {other}.map(each => some + [each])))"
        self._flow.put(converted.step, "for_each", {"items": f"{{{{ {items} }}}}"})
        converted.port, converted.result = "done", f"node.{converted.step}.results"
        converted.differences.append(
            "It expands only over arrays. With an empty array, it succeeds instead of being skipped."
        )
        names = ["arguments" if name == "**" else name for name in lists]
        return {name: f"item[{at}]" if others else "item" for at, name in enumerate(names)}

    def _expression(self, value: Any, converted: ConvertedTask) -> str:
        if isinstance(value, (XComArg, DagParameter)):
            return self._read(value, converted)
        try:
            text = json.dumps(to_json_value(value))
        except NotConstantError:
            text = ""
        if 0 < len(text) < 2000:
            return text
        converted.differences.append(
            "The value that it expands over is too large or unknown: provide it as the input `expand`."
        )
        return "inputs.expand"

    def _field(self, value: Any, converted: ConvertedTask) -> Any:
        """Translate a string or a non-JSON value into a step field. Raises `NotConstantError`."""
        if isinstance(value, str):
            return _convert_jinja(value, converted, self._defaults)
        if isinstance(value, (XComArg, DagParameter)):
            return f"{{{{ {self._read(value, converted)} }}}}"
        if isinstance(value, (timedelta, ZonedDateTime)):
            return value.total_seconds() if isinstance(value, timedelta) else value.local.isoformat()
        if isinstance(value, PurePosixPath):
            return escape_templates(str(value))
        raise NotConstantError

    def _fields(self, given: Mapping[Any, Any], converted: ConvertedTask) -> Tree:
        fields: Tree = {}
        for name, value in given.items():
            try:
                fields[str(name)] = to_json_value(value, lambda each: self._field(each, converted))
            except NotConstantError:
                fields[str(name)] = None
                converted.differences.append(
                    f"Its argument {str(name)[:80]} cannot be determined without running the file, so it is "
                    "null."
                )
        return fields

    def _read(self, value: XComArg | DagParameter, converted: ConvertedTask) -> str:
        if isinstance(value, DagParameter):
            return f"(inputs[{json.dumps(value.name)}] ?? null)"
        if value.task not in self.converted or not isinstance(value.key, (str, type(None))):
            converted.differences.append(f"The value that it reads from {value.task.id} is null.")
            return "null"
        part = "" if value.key in (None, "return_value") else f"[{json.dumps(value.key[:200])}]"
        return f"({self.converted[value.task].result}{part} ?? null)"


def _parameters(code: PythonDefinition) -> list[str]:
    """Return the parameter names of a function, or of a class's `__init__`."""
    node = code.node
    if isinstance(node, ast.ClassDef):
        found = [
            each.args for each in node.body if isinstance(each, ast.FunctionDef) and each.name == "__init__"
        ]
    else:
        found = [node.args]
    return [name.arg for each in found for name in (*each.args, *each.kwonlyargs)]


def _context_dates(code: PythonDefinition) -> list[str]:
    """Return the dates that the code takes from Airflow's context, as parameters or by key."""
    names = set(_parameters(code))
    for node in ast.walk(code.node):
        match node:
            case ast.Subscript(_, ast.Constant(key)) | ast.Call(
                ast.Attribute(_, "get"), [ast.Constant(key), *_]
            ):
                names.add(str(key))
    return [name for name in DATE_NAMES if name in names]


def _has_other_jinja(text: str) -> bool:
    rest = _JINJA.sub("", text)
    return "{{" in rest or "{%" in rest


def _convert_jinja(text: str, converted: ConvertedTask, defaults: Mapping[str, Any]) -> str:
    def template(found: re.Match[str]) -> str:
        parameter, run_id, date, date_filter = found.groups()
        if date:
            converted.differences.append(MANUAL_RUN)
            return f"{{{{ {date_expression(date, date_filter)} }}}}"
        if run_id:
            converted.differences.append(
                "Its run_id is the ID of the execution, which does not contain the date."
            )
            return "{{ text(execution.id) }}"
        if type(defaults.get(parameter)) not in (str, int):
            converted.differences.append(
                f"Its template formats params.{parameter[:80]} as JSON, not as Python does."
            )
        return f"{{{{ text(inputs.{parameter}) }}}}"

    if "[secret " in text:
        converted.differences.append(
            "A secret was removed from its arguments: write {{ secrets.NAME }} in its place."
        )
    if _has_other_jinja(text):
        converted.differences.append("Its Jinja templates are imported as plain text.")
        return str(escape_templates(text))
    return _JINJA.sub(template, text)


def _policy(options: Mapping[str, Any], converted: ConvertedTask) -> Tree:
    policy: Tree = {}
    spans = {
        name: seconds_of(options.get(name))
        for name in ("execution_timeout", "retry_delay", "max_retry_delay")
    }
    unknown = [name for name, each in spans.items() if each is None and options.get(name) is not None]
    retries = options.get("retries") or 0
    if type(retries) is not int or not 0 <= retries < 1_000_000:
        unknown.append("retries")
    elif retries:
        first = max(0.001, _RETRY_DELAY_S if spans["retry_delay"] is None else spans["retry_delay"])
        factor = options.get("retry_exponential_backoff") or 1
        factor = factor if type(factor) in (int, float) and 1 <= factor <= 1000 else 2
        longest = max(first, spans["max_retry_delay"] or _RETRY_DELAY_MAX_S) if factor != 1 else first
        policy["retry"] = {
            "max_attempts": retries + 1,
            "initial_interval_s": first,
            "max_interval_s": longest,
            "multiplier": factor,
            "jitter": 0,
        }
        if factor != 1:
            converted.differences.append("Its exponential backoff has no per-task jitter.")
    if spans["execution_timeout"]:
        policy["timeout_s"] = spans["execution_timeout"]
    if unknown:
        converted.differences.append(
            f"Its {', '.join(unknown)} cannot be determined without running the file."
        )
    return policy
