"""Applies Airflow's dependency operators, such as `>>` and `chain`, to tasks, lists, groups and labels."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Any

from node.features.importers.converters.airflow.model import (
    AirflowTask,
    AirflowTaskGroup,
    EdgeLabel,
    UnresolvedValue,
    XComArg,
)


class TaskDependencies:
    """Adds dependencies between tasks.

    It calls `spend` with the amount of work done, `on_edge` for each edge, and `on_unresolved` for each end of an edge
    that is unknown.
    """

    def __init__(
        self,
        spend: Callable[[int], None],
        on_edge: Callable[[AirflowTask, AirflowTask], None],
        on_unresolved: Callable[[Any], None],
    ) -> None:
        self._spend = spend
        self._on_edge = on_edge
        self._on_unresolved = on_unresolved

    def join(self, first: Any, second: Any, label: str = "") -> None:
        """Apply `first >> second`."""
        if isinstance(first, EdgeLabel):
            first.downstream.append(second)
            self.join(
                [each for each in first.upstream if not isinstance(each, EdgeLabel)], second, first.text
            )
        elif isinstance(second, EdgeLabel):
            second.upstream.append(first)
            self.join(
                first, [each for each in second.downstream if not isinstance(each, EdgeLabel)], second.text
            )
        else:
            upstream_tasks = [
                task for each in _as_sequence(first) for task in self._ends(each, second, is_first=True)
            ]
            downstream_tasks = [
                task for each in _as_sequence(second) for task in self._ends(each, first, is_first=False)
            ]
            self._spend(1 + len(upstream_tasks) * (len(downstream_tasks) + 1))
            for group in _as_sequence(second):
                if isinstance(group, AirflowTaskGroup):
                    group.before += upstream_tasks
            for before in upstream_tasks:
                for after in downstream_tasks:
                    before.downstream[after] = after.upstream[before] = None
                    self._on_edge(before, after)
                    if label and after.dag:
                        after.dag.labels[before, after] = label

    def chain(self, parts: Sequence[Any]) -> None:
        """Apply `chain`, which connects two adjacent lists element by element."""
        for first, second in pairwise(parts):
            if isinstance(first, (list, tuple)) and isinstance(second, (list, tuple)):
                if len(first) != len(second):
                    self._on_unresolved([first, second])
                for before, after in zip(first, second, strict=False):
                    self.join(before, after)
            elif any(isinstance(each, EdgeLabel) for each in (*_as_sequence(first), *_as_sequence(second))):
                for before in _as_sequence(first):
                    for after in _as_sequence(second):
                        self.join(before, after)
            else:
                self.join(first, second)

    def between(self, context_tasks: Sequence[AirflowTask], tasks: Sequence[AirflowTask]) -> None:
        """Put the tasks of a `with setup:` or `with teardown:` block between the setup and the teardown."""
        setups = [each for task in context_tasks for each in (task, *task.upstream) if each.role == "setup"]
        teardowns = [
            each for task in context_tasks for each in (task, *task.downstream) if each.role == "teardown"
        ]
        works = [task for task in tasks if task.role == "work"]
        self.join(setups, [task for task in works if not task.upstream] or works[:1])
        self.join([task for task in works if not task.downstream] or works[-1:], teardowns)

    def _ends(self, value: Any, other: Any, *, is_first: bool) -> list[AirflowTask]:
        if isinstance(value, (AirflowTask, XComArg)):
            return [value if isinstance(value, AirflowTask) else value.task]
        if not isinstance(value, AirflowTaskGroup):
            self._on_unresolved([value, other] if isinstance(value, UnresolvedValue) else other)
            return []
        group: AirflowTaskGroup | None = value
        while group is not None:
            self._spend(
                sum(1 + len(task.upstream) + len(task.downstream) for task in group.tasks) + len(group.before)
            )
            if not is_first:
                return roots_of(group)
            if found := _leaves_of(group) or group.before:
                return list(found)
            group = group.parent
        return []


def roots_of(group: AirflowTaskGroup) -> list[AirflowTask]:
    inside = set(group.tasks)
    return [task for task in group.tasks if inside.isdisjoint(task.upstream)]


def _leaves_of(group: AirflowTaskGroup) -> list[AirflowTask]:
    """Return the group's last tasks. Teardowns are excluded, because downstream tasks do not wait for them."""
    inside = set(group.tasks)
    ends = [task for task in group.tasks if inside.isdisjoint(task.downstream)]
    seen = set(ends)
    for task in ends:
        if task.role == "teardown":
            for before in task.upstream:
                is_last = all(each.role == "teardown" for each in before.downstream if each in inside)
                if (
                    before in inside
                    and before not in seen
                    and before.role != "setup"
                    and (is_last or before.role != "work")
                ):
                    seen.add(before)
                    ends.append(before)
    return [task for task in ends if task.role != "teardown"]


def _as_sequence(value: Any) -> Sequence[Any]:
    return value if isinstance(value, (list, tuple)) else [value]
