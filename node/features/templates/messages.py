"""The messages between a node and the subprocess that fetches a catalogue (fetch_process.py).

Large data is passed in files whose names start with `CatalogueFetchJob.files`.
"""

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
    """A request to fetch one catalogue.

    If `kind` is empty, Git is used if the URL responds like a Git server. `known` and `known_commit` identify the
    edition in use. With `is_brief`, the files are not fetched if the source still has that edition.
    """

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
        """Return the path of one of the job's files.

        `FOLDER` is the uploaded zip file. `CONTENTS`, a chunk number and `package-N` hold the verified output.
        """
        return f"{self.files}.{name}"


class FetchConnectRequest(Struct, frozen=True, tag=True):
    """Asks the node for permission before the first request to a host and port."""

    scheme: str
    host: str
    port: int


class FetchConnectDecision(Struct, frozen=True):
    """The node's response: the IP addresses to connect to, or the reason for refusing."""

    addresses: list[str]
    refusal: str = ""


class CatalogueFetched(Struct, frozen=True, tag=True):
    """The catalogue was fetched and verified. `packages` has the name, SHA-256 and size of each package file."""

    kind: Kind
    edition: CatalogueEdition
    commit: str
    templates: int
    left_out: int
    size: int
    pieces: int
    packages: list[tuple[str, str, int]]


class CatalogueUnchanged(Struct, frozen=True, tag=True):
    """The source still has the edition in use. Only a job with `is_brief` has this result."""


class CatalogueFetchFailed(Struct, frozen=True, tag=True):
    """The catalogue was rejected or could not be fetched."""

    why: str


FromProcess = FetchConnectRequest | CatalogueFetched | CatalogueUnchanged | CatalogueFetchFailed
