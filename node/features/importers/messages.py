"""The messages between a node and its import subprocess."""

from __future__ import annotations

from typing import Annotated, Any, TypedDict

from msgspec import Struct

from node.features.importers.converters.engines import ENGINES
from node.features.importers.converters.report import ImportedConstruct, ImportPrerequisite
from node.schema.json_fields import Doc, Schema

EngineName = Annotated[str, Schema(enum=list(ENGINES))]


class ImportJob(Struct, frozen=True):
    content: bytes
    name: str
    engine: str | None


class ImportResponse(Struct, frozen=True):
    """The outcome of an import: the HTTP response body in `json`, or else the reason for failure in `refusal`."""

    json: bytes = b""
    refusal: str = ""


class Imported(TypedDict):
    """The HTTP response body of an import. The subprocess encodes it, because it can be large."""

    engine: EngineName
    whole: Annotated[bool, Doc("False if anything was not carried over.")]
    workflows: Annotated[
        dict[str, dict[str, Any]], Doc("The workflows, keyed by id. The first is the main one.")
    ]
    constructs: list[ImportedConstruct]
    to_make: Annotated[list[ImportPrerequisite], Doc("Other resources that the workflows need.")]
    files: Annotated[dict[str, str], Doc("Additional files, keyed by path.")]
