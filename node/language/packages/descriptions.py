"""What one version of a package has in it. It is read once, when the package is added, and belongs to the cluster.

Each `schema` is the JSON Schema of an object. Of its properties `x-secret` marks a Secret, `x-code` Code, `x-file`
bytes, `x-input` what an edge may bring instead, and `x-connection` names the type of the field `connection`.
"""

from __future__ import annotations

from typing import Any, Literal

from msgspec import Struct

Schema = dict[str, Any]


class StepTypeDescription(Struct, frozen=True, kw_only=True):
    """A step type. See `Parameters` for `inputs`, `input_field` and `input_optional`."""

    does: str = ""
    effect: Literal["pure", "read", "write"] = "write"
    repeatable: bool = False
    connection: str = ""  # the type that it takes; "": none
    schema: Schema = {}  # of its `data`
    result: Schema = {}  # {}: anything
    returns: str = ""
    inputs: Literal["none", "first", "all"] = "none"
    input_field: str = ""
    input_optional: bool = True


class ConnectionTypeDescription(Struct, frozen=True, kw_only=True):
    """A type of connection."""

    does: str = ""
    schema: Schema = {}


class TriggerTypeDescription(Struct, frozen=True, kw_only=True):
    """A trigger."""

    does: str = ""
    connection: str = ""
    schema: Schema = {}
    has_positions: bool = False  # else its server delivers again what is not acknowledged
    has_partitions: bool = False


class PackageDescription(Struct, frozen=True, kw_only=True):
    """`name` is normalised as package indexes do it."""

    name: str
    version: str
    summary: str = ""
    steps: dict[str, StepTypeDescription] = {}
    connections: dict[str, ConnectionTypeDescription] = {}
    triggers: dict[str, TriggerTypeDescription] = {}

    @property
    def pin(self) -> str:
        """What names this version everywhere."""
        return f"{self.name}=={self.version}"
