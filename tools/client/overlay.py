"""The overlay says how operations and schemas of the OpenAPI document appear in Python.

`overlay/api.kv.toml` belongs to the hand-written module `thaiyyal.api.kv`, which imports what is generated for it. Each
table `[results.CLASS]` is a `Result`, and each table `[methods.CLASS.METHOD]` is a `Method`.

The hand-written class of a sub-API inherits its generated methods, and adds those that have logic. A result that has
logic is a hand-written subclass too.
"""

from __future__ import annotations

import tomllib
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

FOLDER = Path(__file__).parent / "overlay"


@dataclass(frozen=True, kw_only=True)
class Result:
    """A frozen dataclass. The schema gives its fields and their types. Options use the Python names of fields."""

    schema: str
    """The name of a schema. `Partition.voters` selects the object in a property."""
    doc: str = ""
    subclass: str = ""
    """The hand-written subclass, which callers receive instead."""
    fields: list[str] = field(default_factory=list)
    """The fields in order, if they are not all properties of the schema. `raw` is the whole JSON object."""
    raw: bool = False
    """Whether `raw` follows the properties of the schema."""
    json_keys: dict[str, str] = field(default_factory=dict)
    """The property of each field that has another name."""
    types: dict[str, str] = field(default_factory=dict)
    """Annotations that replace those of the schema."""
    lists: bool = False
    """Whether arrays stay lists, instead of becoming tuples."""
    defaults_from: str = ""
    """The first field with a default. A default is None if the type allows that, and otherwise empty, 0 or false."""
    defaults: dict[str, str] = field(default_factory=dict)
    """Other defaults, as Python expressions."""
    not_in_repr: list[str] = field(default_factory=list)
    not_compared: list[str] = field(default_factory=list)
    not_hashed: list[str] = field(default_factory=list)
    compare_raw: bool = False
    lenient: bool = False
    """Whether a missing key gives None, whatever the field's type."""
    notes: dict[str, str] = field(default_factory=dict)
    """Docstrings of fields, which replace the descriptions in the schema."""


@dataclass(frozen=True, kw_only=True)
class Method:
    """An async method. The operation gives the location and type of each argument, and the type of the result."""

    operation: str
    """The HTTP method and the path, such as `GET /v1/kv/{key}`."""
    doc: str = ""
    """The default is the summary of the operation."""
    parameters: str = ""
    """The signature without `self` and annotations. An argument that is None is not sent, nor is a false query flag."""
    json_keys: dict[str, str] = field(default_factory=dict)
    """The API's name of each parameter that has another name."""
    types: dict[str, str] = field(default_factory=dict)
    """Annotations that replace those of the operation."""
    body: str = ""
    """The parameter that is the whole request body."""
    fixed: dict[str, Any] = field(default_factory=dict)
    """Query parameters and body fields with a constant value."""
    send_none: list[str] = field(default_factory=list)
    """The parameters for which None is sent as null."""
    omit_empty: list[str] = field(default_factory=list)
    """The parameters that are not sent if they are false or empty."""
    options: dict[str, Any] = field(default_factory=dict)
    """Arguments of `ClusterConnection.call`, such as `repeatable` and `answer_s`."""
    unwrap: str = ""
    """The property of the response to return, instead of all of it."""
    cursor: str = ""
    """The property with the next page's cursor, which is returned as a second item."""
    all_pages: bool = False
    """Whether to follow the cursor, and return the `items` of all pages."""
    returns: str = ""
    """An annotation that replaces that of the response, or of the unwrapped property."""


@dataclass(frozen=True)
class Overlay:
    """The generated classes of one hand-written module."""

    module: str
    results: dict[str, Result]
    methods: dict[str, dict[str, Method]]

    @property
    def target(self) -> str:
        """The name of the generated module in `thaiyyal._generated`."""
        return flat_name(self.module)


def flat_name(module: str) -> str:
    """Return the name of a module's generated counterparts, such as `audit_log` for `thaiyyal.api.audit.log`."""
    parts = module.split(".")
    return "_".join(parts[2:] or parts[1:]).removeprefix("async_")


def read_overlays() -> list[Overlay]:
    """Read all overlay files."""
    overlays = []
    for file in sorted(FOLDER.glob("*.toml")):
        tables = tomllib.loads(file.read_text("utf-8"))
        results = {name: Result(**each) for name, each in tables.get("results", {}).items()}
        methods = {
            owner: {name: Method(**each) for name, each in members.items()}
            for owner, members in tables.get("methods", {}).items()
        }
        overlays.append(Overlay(f"thaiyyal.{file.stem}", results, methods))
    return overlays
