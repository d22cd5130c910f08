"""Between a node and the process that fetches one catalogue (fetching.py). What is big lies in files, whose names begin
with `Job.files`."""

from __future__ import annotations

from typing import Final, Literal

from msgspec import Struct

from node.features.templates.state import Kind
from node.worker.proxies import Proxies
from workflow.steps.base import Settings
from workflow.templates.editions import Edition

message_bytes_max: Final = 1024 * 1024
FOLDER: Final = "zip"
CONTENTS: Final = "contents"


class Job(Struct, frozen=True, kw_only=True):
    """`kind` "": Git, if the address answers as that does. `known`, `known_commit`: of the state in use. `is_brief`:
    while the source names that state, its files are not fetched."""

    kind: Kind | Literal[""]
    address: str
    ref: str
    key: str
    headers: dict[str, str]
    rules: Settings
    proxies: Proxies
    now: float
    files: str
    known: Edition | None = None
    known_commit: str = ""
    is_brief: bool = False

    def file(self, name: str | int) -> str:
        """FOLDER: one that was sent along. CONTENTS, a number of a piece, `package-N`: what has passed."""
        return f"{self.files}.{name}"


class Ready(Struct, frozen=True):
    """The first message."""


class MayConnect(Struct, frozen=True, tag=True):
    """Before the first request to a host and port."""

    scheme: str
    host: str
    port: int


class Admitted(Struct, frozen=True):
    """The answer: at these addresses, or why not."""

    addresses: list[str]
    refusal: str = ""


class Fetched(Struct, frozen=True, tag=True):
    """It has passed. `packages`: name, SHA-256 and size of each file there."""

    kind: Kind
    edition: Edition
    commit: str
    templates: int
    left_out: int
    size: int
    pieces: int
    packages: list[tuple[str, str, int]]


class Unchanged(Struct, frozen=True, tag=True):
    """Of a brief job."""


class Refused(Struct, frozen=True, tag=True):
    """Or it could not be fetched."""

    why: str


FromProcess = MayConnect | Fetched | Unchanged | Refused
