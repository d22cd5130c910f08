"""What comes before what: `>>`, `chain` and the others, as Airflow applies them to tasks, lists, groups and labels."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Any

from workflow.importing.airflow.model import Group, Label, Output, Task, Unknown


class Order:
    """`spend`: is told of the work. `joined`: of each edge. `lost`: of each end of one that is not known."""

    def __init__(
        self, spend: Callable[[int], None], joined: Callable[[Task, Task], None], lost: Callable[[Any], None]
    ) -> None:
        self._spend = spend
        self._joined = joined
        self._lost = lost

    def join(self, first: Any, second: Any, label: str = "") -> None:
        """`first >> second`."""
        if isinstance(first, Label):
            first.downstream.append(second)
            self.join([each for each in first.upstream if not isinstance(each, Label)], second, first.text)
        elif isinstance(second, Label):
            second.upstream.append(first)
            self.join(first, [each for each in second.downstream if not isinstance(each, Label)], second.text)
        else:
            befores = [task for each in _several(first) for task in self._ends(each, second, is_first=True)]
            afters = [task for each in _several(second) for task in self._ends(each, first, is_first=False)]
            self._spend(1 + len(befores) * (len(afters) + 1))
            for group in _several(second):
                if isinstance(group, Group):
                    group.before += befores
            for before in befores:
                for after in afters:
                    before.downstream[after] = after.upstream[before] = None
                    self._joined(before, after)
                    if label and after.dag:
                        after.dag.labels[before, after] = label

    def chain(self, parts: Sequence[Any]) -> None:
        """Two lists are joined element by element."""
        for first, second in pairwise(parts):
            if isinstance(first, (list, tuple)) and isinstance(second, (list, tuple)):
                if len(first) != len(second):
                    self._lost([first, second])
                for before, after in zip(first, second, strict=False):
                    self.join(before, after)
            elif any(isinstance(each, Label) for each in (*_several(first), *_several(second))):
                for before in _several(first):
                    for after in _several(second):
                        self.join(before, after)
            else:
                self.join(first, second)

    def between(self, around: Sequence[Task], tasks: Sequence[Task]) -> None:
        """`with teardown:` or `with setup:` puts the tasks of its block between the two."""
        setups = [each for task in around for each in (task, *task.upstream) if each.role == "setup"]
        teardowns = [each for task in around for each in (task, *task.downstream) if each.role == "teardown"]
        works = [task for task in tasks if task.role == "work"]
        self.join(setups, [task for task in works if not task.upstream] or works[:1])
        self.join([task for task in works if not task.downstream] or works[-1:], teardowns)

    def _ends(self, value: Any, other: Any, *, is_first: bool) -> list[Task]:
        if isinstance(value, (Task, Output)):
            return [value if isinstance(value, Task) else value.task]
        if not isinstance(value, Group):
            self._lost([value, other] if isinstance(value, Unknown) else other)
            return []
        group: Group | None = value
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


def roots_of(group: Group) -> list[Task]:
    inside = set(group.tasks)
    return [task for task in group.tasks if inside.isdisjoint(task.upstream)]


def _leaves_of(group: Group) -> list[Task]:
    """What follows a group does not wait for its teardowns."""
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


def _several(value: Any) -> Sequence[Any]:
    return value if isinstance(value, (list, tuple)) else [value]
