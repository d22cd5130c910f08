"""Models the effect of Airflow's classes, decorators and functions on a DAG."""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from itertools import pairwise
from typing import Any, Final

from node.features.importers.converters.airflow.dependencies import TaskDependencies
from node.features.importers.converters.airflow.model import (
    AirflowFactory,
    AirflowTask,
    AirflowTaskGroup,
    Dag,
    DagParameter,
    EdgeLabel,
    PythonDefinition,
    SourceRemark,
    UnresolvedValue,
    XComArg,
    walk_values,
)
from node.features.importers.converters.airflow.source import DagSource
from node.features.importers.converters.builder import STEPS_MAX, WORKFLOWS_MAX
from node.features.importers.converters.report import NotImportable, Verdict

WORK_MAX: Final = 1_000_000
"""The maximum number of statements, expressions, elements and edges that are processed for one file."""

_DECORATOR: Final = re.compile(r"airflow\.(?:\w+\.)*?(dag|task_group|setup|teardown|asset|task(?:\.\w+)?)")
_MAKES_NO_TASKS: Final = frozenset(
    {"airflow", "pendulum", "kubernetes", "dateutil", "pytz", *sys.stdlib_module_names}
)

FunctionEvaluator = Callable[[PythonDefinition, list[Any], dict[str, Any]], Any]


class AirflowLibrary:
    """Collects the DAGs of a file while the file is interpreted.

    `call` evaluates a function that the file defines. `unresolved_blocks` holds the enclosing conditions and loops that
    could not be evaluated. `remarks` holds the remarks that belong to no particular DAG.
    """

    def __init__(self, source: DagSource, call: FunctionEvaluator) -> None:
        self.dags: list[Dag] = []
        self.tasks: list[AirflowTask] = []
        self.remarks: dict[SourceRemark, None] = {}
        self.unresolved_blocks: list[ast.AST] = []
        self.variables: dict[ast.AST, Any] = {}  # The latest value of each use of a variable.
        self.current_node: ast.AST = source.tree
        self.order = TaskDependencies(self.spend, self._on_dependency, self._report_unknown_dependency)
        self._source = source
        self._call = call
        self._open: list[Dag | AirflowTaskGroup] = []
        self._unresolved_at_creation: dict[Dag, list[ast.AST]] = {}
        self._numbers: dict[tuple[int, str], int] = {}
        self._work = 0

    def spend(self, work: int) -> None:
        self._work += work
        if self._work > WORK_MAX or len(self.tasks) > STEPS_MAX or len(self.dags) > WORKFLOWS_MAX:
            raise NotImportable(
                f"reading it takes more than {WORK_MAX:,} steps, or it has more than {STEPS_MAX:,} tasks or "
                f"{WORKFLOWS_MAX:,} DAGs: shorten its loops, or import it in parts"
            )

    @contextmanager
    def inside(self, value: Any) -> Iterator[None]:
        """Model the block of a `with value:` statement."""
        count = len(self.tasks)
        is_opened = isinstance(value, (Dag, AirflowTaskGroup))
        if is_opened:
            self._open.append(value)
        try:
            yield
        finally:
            if is_opened:
                self._open.pop()
        if not is_opened and not isinstance(value, UnresolvedValue):
            self.order.between(self._tasks_in(value), self.tasks[count:])
        elif isinstance(value, UnresolvedValue) and len(self.tasks) > count:
            self.remark(
                value.node,
                "not_carried_over",
                "Its effect on the tasks in its block is unknown.",
                self.tasks[-1],
            )

    def call(self, node: ast.AST, callee: Any, arguments: list[Any], options: dict[str, Any]) -> Any:
        """Evaluate a call of anything other than a plain function that the file defines."""
        self.current_node = node
        if isinstance(callee, AirflowFactory):
            return self._call_factory(callee, arguments, options)
        name = callee.name if isinstance(callee, UnresolvedValue) and callee.arguments is None else ""
        if found := _DECORATOR.fullmatch(name):
            factory = AirflowFactory(f"@{found[1]}", options=options)
            if arguments and isinstance(arguments[0], (PythonDefinition, AirflowFactory)):
                return self._call_factory(factory, arguments, {})
            return replace(factory, options={"dag_id": arguments[0], **options}) if arguments else factory
        if (
            name.startswith("airflow.")
            and (made := self._call_airflow(callee.last, arguments, options)) is not None
        ):
            return made
        if "task_id" in options and isinstance(callee, PythonDefinition):
            return self._call_factory(AirflowFactory(callee.name, callee), arguments, options)
        if "task_id" in options and name and callee.last[:1].isupper():
            return self._call_factory(AirflowFactory(callee.last), arguments, options)
        return self.unknown(node, name, arguments, options)

    def unknown(
        self, node: ast.AST, name: str, arguments: list[Any], options: dict[str, Any]
    ) -> UnresolvedValue:
        """Return the result of calling code outside the file, and report if that code could affect a DAG."""
        given = [arguments, options]
        is_foreign = name.partition(".")[0] not in _MAKES_NO_TASKS and ("." in name or not name)
        if is_foreign and any(
            isinstance(each, (Dag, AirflowTaskGroup, AirflowTask)) for each in self._parts(given)
        ):
            self.remark(
                node,
                "not_carried_over",
                "Its effect on the DAG or the tasks that it receives is unknown.",
                given,
            )
        elif is_foreign and name:
            self.remark(
                node,
                "different",
                "Its code is not in the file, so any tasks or DAGs that it creates are missing.",
            )
        return UnresolvedValue(node, name, tuple(arguments), options)

    def method(
        self, node: ast.AST, owner: Any, name: str, arguments: list[Any], options: dict[str, Any]
    ) -> Any:
        """Evaluate a method call on a task, group, DAG or label, or on a factory for one of these."""
        self.current_node = node
        match owner, name, [*arguments, *options.values()]:
            case _, "set_downstream" | "set_upstream", [other, *label]:
                pair = (owner, other) if name == "set_downstream" else (other, owner)
                self.order.join(*pair, next((each.text for each in label if isinstance(each, EdgeLabel)), ""))
                return None
            case AirflowFactory(), "override", _:
                return replace(owner, options=owner.options | options)
            case AirflowFactory(), "partial", _:
                return replace(owner, fixed=owner.fixed | options)
            case AirflowFactory(), "expand", _:
                return self._call_factory(owner, [], {}, mapped=options)
            case AirflowFactory(), "expand_kwargs", [each, *_]:
                return self._call_factory(owner, [], {}, mapped={"**": each})
            case AirflowTask() | XComArg(), "as_setup" | "as_teardown", _:
                (task,) = self._tasks_in(owner)
                task.role = "setup" if name == "as_setup" else "teardown"
                task.options |= {key: value for key, value in options.items() if key != "setups"}
                for setup in self._tasks_in(options.get("setups")):
                    setup.role = "setup"
                    self.order.join(setup, task)
                return owner
            case Dag(), "task" | "task_group", _:
                factory = AirflowFactory(f"@{name}", options={"dag": owner, **options})
                return self._call_factory(factory, arguments, {}) if arguments else factory
            case Dag(), "get_task", [str(task_id)] if task_id in owner.tasks:
                return owner.tasks[task_id]
            case Dag(), "test" | "cli", _:
                return None
            case XComArg(), "map" | "zip" | "concat", _:
                return UnresolvedValue(node, "", (owner, *arguments))
        self.remark(node, "not_carried_over", "The effect of this call on the DAG is unknown.", owner)
        return UnresolvedValue(node)

    def remark(self, node: ast.AST, verdict: Verdict, how: str, about: Any = None) -> None:
        """Add a remark to the DAG that `about` belongs to, or else to the current DAG."""
        dags = [
            each if isinstance(each, Dag) else getattr(getattr(each, "task", each), "dag", None)
            for each in self._parts(about)
        ]
        dag = next(filter(None, dags), None) or self._dag({})
        (dag.remarks if dag else self.remarks)[SourceRemark(node, verdict, how)] = None

    def _call_airflow(self, name: str, arguments: list[Any], options: dict[str, Any]) -> Any:
        """Evaluate a call of Airflow's API. Return None if it does not concern tasks or their dependencies."""
        match name, [*arguments, *options.values()]:
            case "DAG", _:
                return self._new_dag(dict(zip(("dag_id", "description"), arguments, strict=False)) | options)
            case "TaskGroup", _:
                return self._new_group(dict(zip(("group_id",), arguments, strict=False)) | options)
            case "Label", [text]:
                return EdgeLabel(self._text(text))
            case "XComArg", [AirflowTask() as task, *key]:
                return XComArg(task, *key[:1])
            case "chain", _:
                self.order.chain(arguments)
            case "chain_linear" | "cross_downstream", _:
                for first, second in pairwise([*arguments, *(options[key] for key in sorted(options))]):
                    self.order.join(first, second)
            case _:
                return None
        return ()

    def _call_factory(
        self,
        factory: AirflowFactory,
        arguments: list[Any],
        options: dict[str, Any],
        mapped: dict[str, Any] | None = None,
    ) -> Any:
        if factory.kind[0] != "@":
            return self._new_task(factory, factory.options | factory.fixed | options, {}, mapped or {})
        if factory.code is None:
            return self._apply_decorator(factory, arguments[0] if arguments else None)
        named = factory.fixed | options
        if factory.kind == "@dag":
            dag = self._new_dag({"dag_id": factory.code.name} | factory.options)
            dag.parameters = self._call(
                PythonDefinition(_echo(factory.code), factory.code.scope), arguments, named
            )
            with self.inside(dag):
                self._call(factory.code, [], {name: DagParameter(name) for name in dag.parameters})
            return dag
        if factory.kind == "@task_group":
            node, group = (
                self.current_node,
                self._new_group({"group_id": factory.code.name} | factory.options),
            )
            if mapped:
                self.remark(
                    node,
                    "not_carried_over",
                    "Expanded task groups are not supported: convert the group to a `for_each`.",
                )
            with self.inside(group):
                result = self._call(
                    factory.code,
                    arguments,
                    named
                    | {name: UnresolvedValue(node, "", (each,)) for name, each in (mapped or {}).items()},
                )
            return group if result is None else result
        given = bind_arguments(factory.code, arguments) | named
        return XComArg(
            self._new_task(factory, {"task_id": factory.code.name} | factory.options, given, mapped or {})
        )

    def _apply_decorator(self, factory: AirflowFactory, code: Any) -> Any:
        if isinstance(code, AirflowFactory) and factory.kind in ("@setup", "@teardown"):
            return replace(code, options=code.options | factory.options | {"is_" + factory.kind[1:]: True})
        if not isinstance(code, PythonDefinition):
            self.remark(
                self.current_node,
                "not_carried_over",
                "It decorates something that is not a function defined in the file.",
            )
            return UnresolvedValue(self.current_node)
        if factory.kind != "@asset":
            return replace(factory, code=code)
        name = factory.options.get("name", code.name)
        with self.inside(
            self._new_dag(
                {"dag_id": name} | {key: value for key, value in factory.options.items() if key != "name"}
            )
        ):
            self._new_task(replace(factory, code=code), {"task_id": code.name}, {}, {})
        return UnresolvedValue(self.current_node)

    def _new_dag(self, options: dict[str, Any]) -> Dag:
        dag = Dag(self._text(options.pop("dag_id", "dag")), options)
        self.dags.append(dag)
        self._unresolved_at_creation[dag] = list(self.unresolved_blocks)
        for node in self.unresolved_blocks:
            self.remark(
                node,
                "different",
                "The DAG is imported once, but only running the file would show whether and how often it is "
                "created.",
                dag,
            )
        return dag

    def _new_group(self, options: dict[str, Any]) -> Any:
        dag, parent = self._dag(options), self._group(options, "parent_group")
        if dag is None:
            return UnresolvedValue(self.current_node)
        prefix = parent.prefix if parent else ""
        group_id = self._unique_id(prefix + self._text(options.get("group_id")), dag.groups)
        inner = "" if options.get("prefix_group_id") is False else f"{group_id}."
        defaults = (parent.defaults if parent else {}) | self._defaults(options, dag)
        group = dag.groups[group_id] = AirflowTaskGroup(dag, group_id, inner, parent, defaults)
        return group

    def _new_task(
        self,
        factory: AirflowFactory,
        options: dict[str, Any],
        arguments: dict[str, Any],
        mapped: dict[str, Any],
    ) -> AirflowTask:
        dag, group = self._dag(options), self._group(options, "task_group")
        dag = dag or (group.dag if group else None)
        defaults = (self._defaults(dag.options, dag) if dag else {}) | (group.defaults if group else {})
        own = {
            key: value
            for key, value in options.items()
            if key not in ("task_id", "dag", "task_group", "default_args")
        }
        task_id = (group.prefix if group else "") + self._text(options.get("task_id"))
        task = AirflowTask(
            task_id,
            factory.kind,
            self.current_node,
            defaults | self._defaults(options, dag) | own,
            factory.code,
            arguments,
            mapped,
        )
        for role in ("setup", "teardown"):
            if task.options.pop(f"is_{role}", None) is True or factory.kind == f"@{role}":
                task.role = role
        task.constants = self._variables_in(task.options)
        self.tasks.append(task)
        self.spend(len(task.options))
        while group is not None:
            group.tasks.append(task)
            group = group.parent
        if dag is not None:
            self._adopt(dag, task)
        self.order.join(
            [each for each in self._parts([own, arguments, mapped]) if isinstance(each, XComArg)], task
        )
        return task

    def _variables_in(self, value: Any) -> dict[str, Any]:
        """Return the variables in the expressions of `value` that could not be evaluated."""
        nodes = []
        for part in self._parts(value):
            if isinstance(part, UnresolvedValue):
                inner = list(ast.walk(part.node))
                self.spend(len(inner) // 10)
                nodes += inner
        return {
            each.id: self.variables[each]
            for each in nodes
            if isinstance(each, ast.Name) and each in self.variables
        }

    def _adopt(self, dag: Dag, task: AirflowTask) -> None:
        task.dag, task.id = dag, self._unique_id(task.id, dag.tasks)
        dag.tasks[task.id] = task
        self._report_unresolved(dag)

    def _on_dependency(self, before: AirflowTask, after: AirflowTask) -> None:
        dag = before.dag or after.dag
        if dag is not None:
            for task in (before, after):
                for each in [task, *self._connected_orphans(task)] if task.dag is None else ():
                    self._adopt(dag, each)
            if before.dag is not after.dag:
                raise NotImportable(
                    f"line {getattr(self.current_node, 'lineno', 1)} connects tasks of two DAGs, which "
                    "Airflow also rejects"
                )
            self._report_unresolved(dag)

    def _connected_orphans(self, task: AirflowTask) -> list[AirflowTask]:
        """Return the other tasks without a DAG that are connected to `task`, which has no DAG either."""
        found, seen = [task], {task}
        for each in found:
            new = [
                other
                for other in (*each.upstream, *each.downstream)
                if other.dag is None and other not in seen
            ]
            seen.update(new)
            found += dict.fromkeys(new)
        return found[1:]

    def _report_unresolved(self, dag: Dag) -> None:
        for node in self.unresolved_blocks:
            if node not in self._unresolved_at_creation[dag]:
                how = (
                    "Its tasks and edges are imported once, but only running the file would show whether "
                    "and how often they are created."
                )
                dag.remarks[SourceRemark(node, "not_carried_over", how)] = None

    def _report_unknown_dependency(self, about: Any) -> None:
        self.remark(
            self.current_node,
            "not_carried_over",
            "The tasks that it orders cannot be determined without running the file.",
            about,
        )

    def _dag(self, options: dict[str, Any]) -> Dag | None:
        if isinstance(options.get("dag"), Dag):
            return options["dag"]  # type: ignore[no-any-return]
        return next((each if isinstance(each, Dag) else each.dag for each in reversed(self._open)), None)

    def _group(self, options: dict[str, Any], name: str) -> AirflowTaskGroup | None:
        found = options.get(name) or (self._open[-1] if self._open else None)
        return found if isinstance(found, AirflowTaskGroup) else None

    def _defaults(self, options: dict[str, Any], dag: Dag | None) -> dict[str, Any]:
        found = options.get("default_args") or {}
        if isinstance(found, UnresolvedValue):
            self.remark(
                found.node,
                "not_carried_over",
                "These default_args cannot be determined without running the file.",
                dag,
            )
        return (
            {key: value for key, value in found.items() if isinstance(key, str)}
            if isinstance(found, dict)
            else {}
        )

    def _text(self, value: Any) -> str:
        """Return the value as an id, or its source code if it could not be evaluated."""
        if isinstance(value, UnresolvedValue):
            return self._source.snippet(value.node)[:250]
        return value[:250] if isinstance(value, str) else "unnamed"

    def _unique_id(self, name: str, taken: dict[str, Any]) -> str:
        """Return an id that is not in `taken`: `load`, then `load__1`, then `load__2`."""
        stem = re.sub(r"__\d+$", "", name)
        while name in taken:
            number = self._numbers[id(taken), stem] = self._numbers.get((id(taken), stem), 0) + 1
            name = f"{stem}__{number}"
        return name

    def _tasks_in(self, value: Any) -> list[AirflowTask]:
        return [
            each.task if isinstance(each, XComArg) else each
            for each in self._parts(value)
            if isinstance(each, (AirflowTask, XComArg))
        ]

    def _parts(self, value: Any) -> list[Any]:
        found = list(walk_values(value))
        self.spend(len(found))
        return found


def bind_arguments(code: PythonDefinition, arguments: list[Any]) -> dict[str, Any]:
    """Map positional arguments to parameter names. Extra arguments are collected in one list."""
    if isinstance(code.node, ast.ClassDef):
        return {}
    names = [each.arg for each in (*code.node.args.posonlyargs, *code.node.args.args)]
    rest = code.node.args.vararg.arg if code.node.args.vararg else "arguments"
    return dict(zip(names, arguments, strict=False)) | (
        {rest: arguments[len(names) :]} if arguments[len(names) :] else {}
    )


def _echo(code: PythonDefinition) -> ast.Lambda:
    """Return a lambda with the same parameters as `code` that returns its arguments as a dictionary."""
    assert not isinstance(code.node, ast.ClassDef)
    names = [
        each.arg for each in (*code.node.args.posonlyargs, *code.node.args.args, *code.node.args.kwonlyargs)
    ]
    return ast.Lambda(
        code.node.args, ast.Dict([ast.Constant(each) for each in names], [ast.Name(each) for each in names])
    )
