"""The DAGs, groups and tasks found in an Airflow file, and the abstract values that the interpreter uses."""

from __future__ import annotations

import ast
from collections import ChainMap
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any, Literal

from node.features.importers.converters.report import Verdict

Scope = ChainMap[str, Any]
Code = ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef | ast.Lambda
Role = Literal["work", "setup", "teardown"]


@dataclass(eq=False)
class UnresolvedValue:
    """A value that cannot be determined without running the file.

    `name` is the dotted name of the imported object, or of the callable that produced the value.
    """

    node: ast.AST
    name: str = ""
    arguments: tuple[Any, ...] | None = None
    options: dict[str, Any] = field(default_factory=dict)

    @property
    def last(self) -> str:
        return self.name.rpartition(".")[2]


@dataclass(eq=False)
class PythonDefinition:
    """A function or class that the file defines. `bases` holds the unqualified names of a class's bases."""

    node: Code
    scope: Scope
    bases: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return getattr(self.node, "name", "function")


@dataclass(eq=False)
class AirflowFactory:
    """A callable that creates a task, a group or a DAG.

    `kind` is its name in the source, such as `@task.branch` or `BashOperator`.
    """

    kind: str
    code: PythonDefinition | None = None
    options: dict[str, Any] = field(default_factory=dict)
    fixed: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class SourceRemark:
    """A note about one line of the file, for the import report."""

    node: ast.AST
    verdict: Verdict
    how: str


@dataclass(eq=False)
class Dag:
    id: str
    options: dict[str, Any]
    tasks: dict[str, AirflowTask] = field(default_factory=dict)
    groups: dict[str, AirflowTaskGroup] = field(default_factory=dict)
    labels: dict[tuple[AirflowTask, AirflowTask], str] = field(default_factory=dict)
    remarks: dict[SourceRemark, None] = field(default_factory=dict)
    parameters: dict[str, Any] = field(default_factory=dict)


@dataclass(eq=False)
class AirflowTaskGroup:
    """A task group.

    `prefix` is prepended to the ids of its members. `tasks` includes the tasks of nested groups. `before` holds the
    tasks that are upstream of the group.
    """

    dag: Dag
    id: str
    prefix: str
    parent: AirflowTaskGroup | None
    defaults: dict[str, Any]
    tasks: list[AirflowTask] = field(default_factory=list)
    before: list[AirflowTask] = field(default_factory=list)


@dataclass(eq=False)
class AirflowTask:
    """A task of a DAG.

    `options` are the operator's options, merged with `default_args`. `arguments` are passed to its code. `mapped` holds
    the arguments that it expands over.
    """

    id: str
    kind: str
    node: ast.AST
    options: dict[str, Any]
    code: PythonDefinition | None = None
    arguments: dict[str, Any] = field(default_factory=dict)
    mapped: dict[str, Any] = field(default_factory=dict)
    constants: dict[str, Any] = field(
        default_factory=dict
    )  # The variables that its unevaluated arguments use.
    role: Role = "work"
    dag: Dag | None = None
    upstream: dict[AirflowTask, None] = field(default_factory=dict)
    downstream: dict[AirflowTask, None] = field(default_factory=dict)


@dataclass(eq=False)
class XComArg:
    """A reference to a task's result, or to the part of it under `key`."""

    task: AirflowTask
    key: Any = None


@dataclass(eq=False)
class DagParameter:
    """A parameter of a function that is decorated with `@dag`."""

    name: str


@dataclass(eq=False)
class EdgeLabel:
    """An edge label, with the values that have been connected to it so far."""

    text: str
    upstream: list[Any] = field(default_factory=list)
    downstream: list[Any] = field(default_factory=list)


def relatives(task: AirflowTask, side: Literal["upstream", "downstream"]) -> list[AirflowTask]:
    """Return all direct and indirect upstream or downstream tasks."""
    found, seen = [task], {task}
    for each in found:
        new = [other for other in getattr(each, side) if other not in seen]
        seen.update(new)
        found += new
    return found[1:]


def walk_values(value: Any) -> Iterator[Any]:
    """Yield the value and everything nested in it. A container that occurs several times is visited once."""
    waiting, seen = [value], set()
    for each in waiting:
        if not isinstance(each, (list, tuple, dict, UnresolvedValue)):
            yield each
        elif id(each) not in seen:
            seen.add(id(each))
            yield each
            if isinstance(each, UnresolvedValue):
                waiting += [*(each.arguments or ()), *each.options.values()]
            else:
                waiting += each.values() if isinstance(each, dict) else each
