"""The description of a step package as a cluster stores it, without a wheel or a host process."""

from __future__ import annotations

from typing import Annotated, Any, Literal, NotRequired, TypedDict

import msgspec

from node.coordinator.state.resources.packages import StoredPackage
from node.coordinator.state.state import State
from node.language.packages.descriptions import PackageDescription
from thaiyyal.contract.fields import Code
from thaiyyal.contract.introspection import describe_step
from thaiyyal.step_types import describe


class Found(TypedDict):
    rows: list[dict[str, Any]]
    count: int


class Statement(TypedDict):
    sql: Code
    values: NotRequired[list[Any]]


def query(
    *,
    connection: str,
    sql: Code,
    limit: Annotated[int, msgspec.Meta(ge=1)] = 10,
    order: Literal["up", "down"] = "up",
    after: str | None = None,
) -> Found:
    """Reads rows."""
    return {"rows": [{"sql": sql}], "count": 1}


def execute(*, statements: list[Statement]) -> None:
    """Changes rows."""


def shout(text: str = "") -> str:
    """In capitals."""
    return text.upper()


def acme(version: str = "1.0.0", *, without: str = "") -> PackageDescription:
    declared = (
        describe(query, name="acme.query", effect="read"),
        describe(execute, name="acme.execute", repeatable=True),
        describe(shout, name="acme.shout", effect="pure"),
        describe(shout, name="acme.send"),
    )
    steps = {each.name: describe_step(each) for each in declared}
    steps["acme.query"]["connection"] = "acme"
    steps["acme.query"]["schema"]["properties"]["connection"]["x-connection"] = "acme"
    steps.pop(without, None)
    return msgspec.convert({"name": "acme", "version": version, "steps": steps}, PackageDescription)


def add(state: State, package: PackageDescription) -> None:
    state.packages[package.pin] = StoredPackage(package, (), "1")


def one_step(type: str, **data: Any) -> dict[str, Any]:
    return {"language": 2, "nodes": [{"id": "a", "type": type, "data": data}]}


def querying(**data: Any) -> dict[str, Any]:
    return one_step("acme.query", **{"connection": "shop", "sql": "select 1", **data})
