"""Reads the parts of a Serverless Workflow file, and rejects those that do not follow the specification."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from typing import Any, Final

from node.features.importers.converters.report import NotImportable, Tree

KINDS: Final = ("for", "try", "call", "emit", "fork", "listen", "raise", "run", "set", "switch", "wait", "do")
"""The keys that identify a task's type. `do` is last, because a `for` task has that key too."""

_UNITS_S: Final = {"days": 86400, "hours": 3600, "minutes": 60, "seconds": 1, "milliseconds": 0.001}
_NUMBER: Final = r"(\d{1,9}(?:\.\d{1,9})?)"
_ISO: Final = re.compile(
    rf"P(?!$)(?:{_NUMBER}W)?(?:{_NUMBER}D)?(?:T(?!$)(?:{_NUMBER}H)?(?:{_NUMBER}M)?(?:{_NUMBER}S)?)?", re.ASCII
)


class UnsupportedTaskError(Exception):
    """A task cannot be converted. The message is a sentence for the import report."""


def fields_of(value: Any, field_name: str, known: Collection[str] | None = None) -> Tree:
    """Return `value`, which must be an object with only `known` keys. None counts as an empty object."""
    if value is None:
        return {}
    if not isinstance(value, dict):
        raise UnsupportedTaskError(f"Its `{field_name}` is not an object.")
    for key in value if known is not None else ():
        if known is not None and key not in known:
            raise UnsupportedTaskError(f"Its `{field_name}` has `{key[:60]}`, which is not supported.")
    return value


def text_of(value: Any, field_name: str) -> str:
    if not isinstance(value, str) or not value.strip():
        raise UnsupportedTaskError(f"Its `{field_name}` is missing or is not a string.")
    return value


def seconds_of(duration: Any) -> float:
    """Convert a duration to seconds. It is an object of units, or ISO 8601 without months and years."""
    if isinstance(duration, dict) and all(
        unit in _UNITS_S and type(count) in (int, float) and 0 <= count < 1e12
        for unit, count in duration.items()
    ):
        return round(float(sum(count * _UNITS_S[unit] for unit, count in duration.items())), 3)
    found = _ISO.fullmatch(duration) if isinstance(duration, str) else None
    if found is None:
        raise UnsupportedTaskError("It has a duration that is computed, uses months or years, or is invalid.")
    units_s = (604800, 86400, 3600, 60, 1)
    return sum(float(count or 0) * unit_s for count, unit_s in zip(found.groups(), units_s, strict=True))


def kind_of(task: Tree) -> str:
    """Return the task's type, such as `set`, `call http` or `run shell`."""
    kind = next((each for each in KINDS if each in task), "task")
    if kind == "call":
        is_built_in = task[kind] in ("http", "openapi", "asyncapi", "grpc", "mcp", "a2a")
        return f"call {task[kind] if is_built_in else 'function'}"
    if kind == "run" and isinstance(task[kind], dict):
        processes = [each for each in ("workflow", "container", "script", "shell") if each in task[kind]]
        return " ".join(["run", *processes[:1]])
    return kind


def tasks_of(listed: Any, pointer: str) -> list[tuple[str, str, Tree]]:
    """Return the name, JSON pointer and definition of each task in a list. Raises `NotImportable`."""
    if not isinstance(listed, list):
        raise NotImportable(f"{pointer} is not a list of tasks: each task must start with `- NAME:`")
    tasks = []
    for index, entry in enumerate(listed):
        if not isinstance(entry, dict) or len(entry) != 1 or not isinstance(next(iter(entry.values())), dict):
            raise NotImportable(
                f"{pointer}/{index} is not a task: write a single name, with its fields indented below it"
            )
        ((name, task),) = entry.items()
        tasks.append((name, f"{pointer}/{index}/{escape_pointer(name)}", task))
    return tasks


def escape_pointer(name: str) -> str:
    return name.replace("~", "~0").replace("/", "~1")


def tasks_within(value: Any, pointer: str) -> Iterator[tuple[str, str, Tree]]:
    """Yield all nested tasks in the format of `tasks_of`, skipping malformed entries."""
    for key, inner in value.items() if isinstance(value, dict) else ():
        if key in ("catch", "fork", "foreach", "subscription") or (
            key == "with" and value.get("call") == "asyncapi"
        ):
            yield from tasks_within(inner, f"{pointer}/{key}")
        elif key in ("do", "try", "branches", "before", "after") and isinstance(inner, list):
            for index, entry in enumerate(inner):
                for name, task in entry.items() if isinstance(entry, dict) else ():
                    if isinstance(task, dict):
                        task_pointer = f"{pointer}/{key}/{index}/{escape_pointer(name)}"
                        yield name, task_pointer, task
                        yield from tasks_within(task, task_pointer)
