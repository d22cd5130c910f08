"""What a cluster has to have for a workflow, read from its steps. No package need be installed, nor the workflow valid.

The types of the project's own packages are known here by their names. For others a description of the package tells
more, where one is at hand.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

from msgspec import Struct

from workflow.level2.grammar import compile_expression
from workflow.level2.scope import ExpressionError
from workflow.level2.templates import expressions_in
from workflow.level2.types import SHAPES
from workflow.packages.described import Package
from workflow.packages.pins import own_names
from workflow.templates.template import Tree
from workflow.versions.calls import calls_in

OWN_PREFIX: Final = "thaiyyal-"
OWN_SYSTEMS: Final = frozenset(
    {"graphql", "javascript", "jq", "jsonata", "kafka", "llm", "mail", "mqtt", "mysql", "postgres"}
    | {"rabbitmq", "redis", "s3", "slack", "sqlite", "ssh", "tables", "teams"}
)
"""The step types `SYSTEM.…` are those of the package `thaiyyal-SYSTEM`."""


class NeededConnection(Struct, frozen=True):
    """`type` "": its package is not known. `steps` name it; `schedule` stands for the trigger."""

    name: str
    type: str
    steps: tuple[str, ...] = ()


class Needs(Struct, frozen=True):
    """All sorted. `packages`: `NAME`, or `NAME==VERSION` where the workflow says so. `clients`: what `http` steps name,
    a connection of type http or a named client of the node. `python`: step types that come by `--load`. `systems`:
    words for filters, such as `postgres`, `mail` and `http`."""

    connections: tuple[NeededConnection, ...] = ()
    packages: tuple[str, ...] = ()
    secrets: tuple[str, ...] = ()
    clients: tuple[str, ...] = ()
    python: tuple[str, ...] = ()
    workflows: tuple[str, ...] = ()
    systems: tuple[str, ...] = ()


class Use(NamedTuple):
    """A step, or a trigger, whose type is not built in. `fields`: what its function is given."""

    step: str
    type: str
    fields: Tree


def needs_of(workflow: Tree, schedule: Tree | None = None, described: Iterable[Package] = ()) -> Needs:
    """`schedule`: what starts it; its trigger needs a package and a connection too."""
    known = list(described)
    connections: dict[tuple[str, str], list[str]] = {}
    packages, python, systems = set(), set(), set()
    for use in uses_in(workflow, schedule):
        if package := _package_of(use.type, workflow, known):
            packages.add(package)
            systems.add(use.type.partition(".")[0] if "." in use.type else package.partition("==")[0])
        else:
            python.add(use.type)
            systems.add("python")
        if _is_written_out(name := use.fields.get("connection")):
            connections.setdefault((str(name), connection_type_of(use.type, known)), []).append(use.step)
    requests = [_data_of(step) for step in steps_in(workflow) if step.get("type") == "http"]
    return Needs(
        tuple(NeededConnection(*key, tuple(steps)) for key, steps in sorted(connections.items())),
        tuple(sorted(packages)),
        tuple(sorted(set(_secrets_in(workflow)))),
        tuple(sorted({each["client"] for each in requests if _is_written_out(each.get("client"))})),
        tuple(sorted(python)),
        tuple(sorted({call.workflow_id for call in calls_in(workflow)})),
        tuple(sorted(systems | ({"http"} if requests else set()))),
    )


def connection_type_of(step_type: str, described: Iterable[Package] = ()) -> str:
    """That a step or a trigger takes, if it takes one. "": not known."""
    for package in described:
        if found := package.steps.get(step_type) or package.triggers.get(step_type):
            return found.connection
    system = step_type.partition(".")[0]
    if system == "mail":
        return "smtp" if step_type == "mail.send" else "imap"
    return system if system in OWN_SYSTEMS else ""


def uses_in(workflow: Tree, schedule: Tree | None = None) -> Iterator[Use]:
    """In the order of the steps, the trigger last."""
    for step in steps_in(workflow):
        for name in own_names({"nodes": [step]}):
            data = _data_of(step)
            fields = data.get("args") if step.get("type") == "task" else data
            if "{{" not in name:
                yield Use(str(step.get("id")), name, fields if isinstance(fields, dict) else {})
    when = (schedule or {}).get("when")
    for name, fields in when.items() if isinstance(when, dict) else ():
        if "." in name and isinstance(fields, dict):
            yield Use("schedule", name, fields)


def steps_in(workflow: Tree) -> list[Tree]:
    """Those of its `nodes` that are objects."""
    nodes = workflow.get("nodes")
    return [each for each in nodes if isinstance(each, dict)] if isinstance(nodes, list) else []


def is_expression(step: Tree, path: tuple[str | int, ...]) -> bool:
    """Is there an expression at this path of the data of a step, or in what stands there?"""
    shape = SHAPES.get(str(step.get("type")))
    kind = next((each.kind for each in shape.fields if each.name == path[0]), "") if shape else ""
    return kind == "expression" or (kind == "cases" and (len(path) < 3 or path[2] == "when"))


def _package_of(step_type: str, workflow: Tree, known: list[Package]) -> str:
    written = workflow.get("packages")
    pins = {_normal(name): each for name, each in written.items()} if isinstance(written, dict) else {}
    system = _normal(step_type.partition(".")[0])
    name = next((each.name for each in known if step_type in each.steps or step_type in each.triggers), "")
    if not name and "." in step_type:
        named = (each for each in pins if f"-{system}-" in f"-{each}-")
        name = OWN_PREFIX + system if system in OWN_SYSTEMS else next(named, system)
    return f"{name}=={pins[name]}" if type(pins.get(name)) is str else name


def _secrets_in(workflow: Tree) -> Iterator[str]:
    for step in steps_in(workflow) if str(workflow.get("language")) == "2" else ():
        for path, text in _texts_in(_data_of(step), ()):
            if "secrets" not in text or path[0] == "label" or str(path[0]).startswith("_"):
                continue
            try:
                spans = [(0, len(text))] if is_expression(step, path) else list(expressions_in(text))
                for start, stop in spans:
                    yield from compile_expression(text[start:stop].strip()).secrets
            except ExpressionError:  # code with braces, or what the loader refuses
                continue


def _texts_in(value: Any, path: tuple[str | int, ...]) -> Iterator[tuple[tuple[str | int, ...], str]]:
    if isinstance(value, str):
        yield path, value
    elif isinstance(value, dict | list):
        for key, each in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _texts_in(each, (*path, key))


def _data_of(step: Tree) -> Tree:
    data = step.get("data")
    return data if isinstance(data, dict) else {}


def _is_written_out(name: Any) -> bool:
    return type(name) is str and bool(name) and "{{" not in name


def _normal(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()
