"""Between a node and the process that fetches one catalogue (fetching.py). What is big lies in files, whose names begin
with `Job.files`."""

from __future__ import annotations

from typing import Final, Literal

from msgspec import Struct

from node.features.templates.format.editions import CatalogueEdition
from node.features.templates.state import Kind
from node.language.steps.base import Settings
from node.worker.http_steps.proxies import Proxies

message_bytes_max: Final = 1024 * 1024
FOLDER: Final = "zip"
CONTENTS: Final = "contents"


class CatalogueFetchJob(Struct, frozen=True, kw_only=True):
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
    known: CatalogueEdition | None = None
    known_commit: str = ""
    is_brief: bool = False

    def file(self, name: str | int) -> str:
        """FOLDER: one that was sent along. CONTENTS, a number of a piece, `package-N`: what has passed."""
        return f"{self.files}.{name}"


class FetchProcessReady(Struct, frozen=True):
    """The first message."""


class FetchConnectRequest(Struct, frozen=True, tag=True):
    """Before the first request to a host and port."""

    scheme: str
    host: str
    port: int


class FetchConnectDecision(Struct, frozen=True):
    """The answer: at these addresses, or why not."""

    addresses: list[str]
    refusal: str = ""


class CatalogueFetched(Struct, frozen=True, tag=True):
    """It has passed. `packages`: name, SHA-256 and size of each file there."""

    kind: Kind
    edition: CatalogueEdition
    commit: str
    templates: int
    left_out: int
    size: int
    pieces: int
    packages: list[tuple[str, str, int]]


class CatalogueUnchanged(Struct, frozen=True, tag=True):
    """Of a brief job."""


class CatalogueFetchFailed(Struct, frozen=True, tag=True):
    """Or it could not be fetched."""

    why: str


FromProcess = FetchConnectRequest | CatalogueFetched | CatalogueUnchanged | CatalogueFetchFailed
