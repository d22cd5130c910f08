"""Parses and validates an n8n export: one workflow, several workflows, or nodes copied from the canvas."""

from __future__ import annotations

from typing import Annotated, Any, Final

import msgspec
from msgspec import Meta, Struct, field

from node.features.importers.converters.report import NotImportable, Tree

NODES_MAX: Final = 2000
"""The limit for one workflow. It bounds memory, because each node stores the set of its ancestors."""
LINKS_MAX: Final = 10_000
_BASE: Final = "n8n-nodes-base."
_InputIndex = Annotated[int, Meta(ge=0, le=255)]


class UnsupportedN8nNodeError(Exception):
    """A node cannot be converted. The message is a sentence for the import report."""


class N8nNode(Struct, frozen=True, rename="camel"):
    name: str
    type: str
    type_version: float = 1
    parameters: dict[str, Any] = field(default_factory=dict)
    position: tuple[float, float] = (0, 0)
    credentials: dict[str, Any] | None = None
    notes: str | None = None
    disabled: bool | None = None
    execute_once: bool | None = None
    always_output_data: bool | None = None
    retry_on_fail: bool | None = None
    max_tries: float | None = None
    wait_between_tries: float | None = None
    continue_on_fail: bool | None = None
    on_error: str | None = None

    @property
    def kind(self) -> str:
        """The node's type, without the package prefix if it is built into n8n."""
        return self.type.removeprefix(_BASE)

    @property
    def has_error_output(self) -> bool:
        return self.on_error == "continueErrorOutput"

    @property
    def continues_on_error(self) -> bool:
        """Whether the workflow continues after this node fails."""
        return (
            self.has_error_output or self.on_error == "continueRegularOutput" or bool(self.continue_on_fail)
        )

    def original(self) -> Tree:
        """Return the node as JSON for `_source`, with its credentials reduced to their types."""
        given = {key: value for key, value in msgspec.to_builtins(self).items() if value is not None}
        logins = {"credentials": list(self.credentials)} if self.credentials else {}
        return given | logins | {"position": list(self.position)}


class _End(Struct, frozen=True):
    node: str
    index: _InputIndex = 0


class N8nConnection(Struct, frozen=True):
    """A connection from an output of one node to an input of another. `kind` is `main` if it carries items."""

    source: str
    output: int
    target: str
    input: int
    kind: str = "main"


class N8nExport(Struct, frozen=True, rename="camel"):
    nodes: Annotated[list[N8nNode], Meta(max_length=NODES_MAX)]
    connections: dict[str, dict[str, Annotated[list[list[_End] | None], Meta(max_length=256)]]] | None = None
    id: str | int | None = None
    name: str | None = None
    settings: dict[str, Any] | None = None
    pin_data: dict[str, Any] | None = None
    static_data: Any = None

    def links(self) -> list[N8nConnection]:
        """Return all connections. In a copied selection, some may lead to nodes that were not copied."""
        return [
            N8nConnection(source, output, end.node, end.index, kind)
            for source, kinds in (self.connections or {}).items()
            for kind, outputs in kinds.items()
            for output, ends in enumerate(outputs)
            for end in ends or ()
        ]


def raw_workflows(parsed: Any) -> list[Any]:
    """Return the file's workflows, not yet validated. n8n's API returns several under `data`."""
    if isinstance(parsed, dict) and "nodes" not in parsed:
        parsed = parsed.get("data", parsed.get("workflow"))
    return parsed if isinstance(parsed, list) else [parsed]


def parse_exports(parsed: Any) -> list[N8nExport]:
    """Return the file's validated workflows. Raises `NotImportable`."""
    found = [_parse_export(each, number) for number, each in enumerate(raw_workflows(parsed), 1)]
    if not found:
        raise NotImportable("the file contains no workflow: download it from n8n again")
    return found


def _parse_export(given: Any, number: int) -> N8nExport:
    try:
        export = msgspec.convert(given, N8nExport)
    except msgspec.ValidationError as error:
        raise NotImportable(
            f"workflow {number} is not a valid n8n export of up to {NODES_MAX:,} nodes: {error}. Download "
            "it from n8n again, or import it in parts"
        ) from None
    if len(export.links()) > LINKS_MAX:
        raise NotImportable(f"workflow {number} has more than {LINKS_MAX:,} connections: import it in parts")
    names: set[str] = set()
    for node in export.nodes:
        if node.name in names:
            raise NotImportable(f"two nodes of workflow {number} are called {node.name[:80]!r}: rename one")
        names.add(node.name)
    return export


def parameter_group(given: Tree, *path: str) -> Tree:
    """Return the parameters under `path`, which may be none: n8n omits those that have their default values."""
    for name in path:
        given = given.get(name) or {}
        if not isinstance(given, dict):
            raise UnsupportedN8nNodeError(f"Its parameter {name} is not a literal group of fields.")
    return given


def parameter_rows(given: Tree, *path: str) -> list[Tree]:
    found = parameter_group(given, *path[:-1]).get(path[-1]) or []
    if not isinstance(found, list) or not all(isinstance(each, dict) for each in found):
        raise UnsupportedN8nNodeError(f"Its parameter {path[-1]} is not a literal list.")
    return found


def literal_parameter(given: Tree, name: str, default: Any) -> Any:
    """Return a parameter that determines the generated steps. It must be a literal of the type of `default`."""
    value = given.get(name)
    if value is None:
        return default
    if isinstance(value, str) and value[:1] == "=" and "{{" not in value:
        value = value[1:]
    kinds = (int, float) if type(default) in (int, float) else (type(default),)
    if type(value) not in kinds or (isinstance(value, str) and value[:1] == "="):
        raise UnsupportedN8nNodeError(
            f"Its parameter {name} is computed or has the wrong type; it must be a literal value."
        )
    return value


def choice_parameter(given: Tree, name: str, *known: str) -> str:
    """Return a parameter that must be one of `known`. The first of those is n8n's default."""
    value: str = literal_parameter(given, name, known[0])
    if value not in known:
        raise UnsupportedN8nNodeError(f"Its {name} {value[:40]!r} is not supported.")
    return value


def options_of(given: Tree, *known: str) -> Tree:
    """Return the node's options. Any that is not in `known` is rejected, because it could change the behaviour."""
    options = parameter_group(given, "options")
    if others := [name[:40] for name, value in options.items() if name not in known and value != {}]:
        raise UnsupportedN8nNodeError(f"Its option {others[0]} is not supported.")
    return options
