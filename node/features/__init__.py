"""What people use, a folder for each. The folder is the list: nothing else names them.

What a feature gives stands in a module of its own, which is imported when somebody asks for it. In `kv`, say:

    kv/state.py      what is replicated: its `Table`s, and the `Command`s that change them
    kv/questions.py  what any node asks the leader: its kinds of `Question` and `Change`
    kv/api.py        each `Route` with its handler; SCHEMAS, what they answer, by name; TAG, the heading over them in
                     the OpenAPI document, and TAG_ABOUT, what is said there (by one feature, where several share it)

One that also works in the background of every node has a `Part` for that (`step_logs/background.py`), and metrics of
what it counts (`step_logs/metrics.py`).

`python -m node.features` lists them. This module itself needs nothing but Python: the console's build runs one below it
without our dependencies.
"""

from __future__ import annotations

import pkgutil
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import cache
from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from node.cluster.background import Part
    from node.cluster.questions import Kind
    from node.coordinator.state.schema import Schema
    from node.telemetry.metrics import Group

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Feature:
    """One folder. `about` is the first line of its docstring."""

    name: str
    about: str

    def module(self, name: str) -> Mapping[str, Any]:
        """What stands in a module of this feature. Empty where it has none of this name."""
        where = f"{__name__}.{self.name}.{name}"
        return vars(import_module(where)) if find_spec(where) else {}

    def made(self, module: str, *kinds: type) -> list[Any]:
        """Classes and objects of these kinds that a module of this feature makes itself, or has of its namesake in a
        folder below."""

        def is_own(path: str) -> bool:
            first, *rest = path.removeprefix(f"{__name__}.").split(".")
            return first == self.name and len(rest) in (1, 2) and rest[-1] == module

        return [
            thing
            for thing in self.module(module).values()
            if (isinstance(thing, type) and issubclass(thing, kinds) and is_own(thing.__module__))
            or isinstance(thing, kinds)
        ]


@cache
def features() -> tuple[Feature, ...]:
    """All of them, in order of names."""
    names = sorted(found.name for found in pkgutil.iter_modules(__path__) if found.ispkg)
    abouts = [(import_module(f"{__name__}.{name}").__doc__ or "").partition("\n")[0] for name in names]
    return tuple(Feature(name, about.rstrip(".")) for name, about in zip(names, abouts, strict=True))


def load() -> None:
    """Import the modules of all features that a node needs in order to start."""
    schema()
    for module in ("questions", "background", "api"):
        for feature in features():
            feature.module(module)


def united(what: str, given: Iterable[tuple[Feature, str, T]]) -> dict[str, T]:
    """What features give, by name. Raises ValueError where two give different things the same name."""
    found: dict[str, tuple[Feature, T]] = {}
    for feature, name, thing in given:
        other, known = found.setdefault(name, (feature, thing))
        if known != thing:
            raise ValueError(f"{other.name} and {feature.name} both have the {what} {name}")
    return {name: thing for name, (_, thing) in found.items()}


@cache
def schema() -> Schema:
    """What this version knows of the replicated state. Raises ValueError where two features clash."""
    from node.coordinator.run.commands import CORE
    from node.coordinator.state.commands import Command
    from node.coordinator.state.schema import Schema
    from node.coordinator.state.tables import Table

    core = Feature("coordinator", "")
    tables = [(core, table) for table in CORE.tables]
    tables += [(feature, table) for feature in features() for table in feature.made("state", Table)]
    commands = [(core, command) for command in CORE.commands]
    commands += [
        (feature, command)
        for feature in features()
        for command in feature.made("state", Command)
        if command.__struct_config__.tag is not None  # else others are made of it
    ]
    # Once each, also where a feature reads another's.
    rows = united("table", [(feature, table.name, table) for feature, table in tables])
    known = united("command tag", [(each, str(kind.__struct_config__.tag), kind) for each, kind in commands])
    return Schema(tuple(rows.values()), tuple(known.values()))


def questions() -> list[Kind]:
    """What any node may ask the leader."""
    from node.api import questions as shared
    from node.cluster import packages
    from node.cluster.payloads import questions as marked
    from node.cluster.questions import Change, Question
    from node.sampling import questions as sampled

    common = [
        kind
        for module in (shared, marked, sampled)
        for kind in vars(module).values()
        if getattr(kind, "__module__", "") == module.__name__ and issubclass(kind, Question | Change)
    ]
    common += [packages.PackageRevisions, packages.GetPackage]
    return common + [kind for feature in features() for kind in feature.made("questions", Question, Change)]


def in_background() -> list[tuple[str, type[Part]]]:
    """What works in the background of every node, with the name of its feature."""
    from node.cluster.background import Part

    return [(feature.name, kind) for feature in features() for kind in feature.made("background", Part)]


def metrics() -> list[Group]:
    """The node's own, then those of features. Raises ValueError where two have the same name."""
    from node.telemetry.metrics import GROUPS, Group

    given = [(Feature("telemetry", ""), group) for group in GROUPS]
    given += [(feature, group) for feature in features() for group in feature.made("metrics", Group)]
    united("metric", [(feature, metric.name, metric) for feature, group in given for metric in group.metrics])
    return [group for _, group in given]
