"""The messages between a node and its import subprocess."""

from __future__ import annotations

from msgspec import Struct


class ImportJob(Struct, frozen=True):
    content: bytes
    name: str
    engine: str | None


class ImportResponse(Struct, frozen=True):
    """The outcome of an import: the HTTP response body in `json`, or else the reason for failure in `refusal`."""

    json: bytes = b""
    refusal: str = ""
