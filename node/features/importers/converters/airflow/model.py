"""What reading a file finds: DAGs, their groups and tasks, and the values that names stand for on the way."""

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
    """What only running the file would tell. `name`: dotted, of what is imported, or of what was called to make it."""

    node: ast.AST
    name: str = ""
    arguments: tuple[Any, ...] | None = None
    options: dict[str, Any] = field(default_factory=dict)

    @property
    def last(self) -> str:
        return self.name.rpartition(".")[2]


@dataclass(eq=False)
class PythonDefinition:
    """A function or class of the file. `bases`: the last names of a class's."""

    node: Code
    scope: Scope
    bases: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return getattr(self.node, "name", "function")


@dataclass(eq=False)
class AirflowFactory:
    """What makes a task, a group or a DAG when it is called. `kind`: as it is written, `@task.branch`,
    `BashOperator`."""

    kind: str
    code: PythonDefinition | None = None
    options: dict[str, Any] = field(default_factory=dict)
    fixed: dict[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class SourceRemark:
    """For the report, about a line of the file."""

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
    """`prefix`: of the ids in it. `tasks`: with those of inner groups. `before`: what it was put behind."""

    dag: Dag
    id: str
    prefix: str
    parent: AirflowTaskGroup | None
    defaults: dict[str, Any]
    tasks: list[AirflowTask] = field(default_factory=list)
    before: list[AirflowTask] = field(default_factory=list)


@dataclass(eq=False)
class AirflowTask:
    """`options`: of the operator, with default_args. `arguments`: of its code. `mapped`: those that it expands over."""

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
    """The result of a task, or the part of it under `key`: an XComArg."""

    task: AirflowTask
    key: Any = None


@dataclass(eq=False)
class DagParameter:
    """Of a function with `@dag`."""

    name: str


@dataclass(eq=False)
class EdgeLabel:
    """On an edge, with what it has been joined to so far."""

    text: str
    upstream: list[Any] = field(default_factory=list)
    downstream: list[Any] = field(default_factory=list)


def relatives(task: AirflowTask, side: Literal["upstream", "downstream"]) -> list[AirflowTask]:
    """However far away."""
    found, seen = [task], {task}
    for each in found:
        new = [other for other in getattr(each, side) if other not in seen]
        seen.update(new)
        found += new
    return found[1:]


def walk_values(value: Any) -> Iterator[Any]:
    """It, and all that is in it; what is there several times comes once."""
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
