"""Between a node and the process that imports for it."""

from __future__ import annotations

from msgspec import Struct


class ImporterReady(Struct, frozen=True):
    """The first message of the process."""


class ImportJob(Struct, frozen=True):
    content: bytes
    name: str
    engine: str | None


class ImportResponse(Struct, frozen=True):
    """`json`: the body of the reply. Without it, `refusal` says why."""

    json: bytes = b""
    refusal: str = ""
