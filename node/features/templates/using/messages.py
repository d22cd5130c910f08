"""Between a node and the process that fills in and merges templates. Values are JSON: their numbers have any size."""

from __future__ import annotations

from typing import Final, Literal

from msgspec import Struct

from workflow.packages.described import Package
from workflow.templates.needs import Needs

message_bytes_max: Final = 64 * 1024 * 1024


class Job(Struct, frozen=True, kw_only=True):
    """`files`: of the template. `loaded`: the step types that the node has without packages. Of an update:
    `payload`, the workflow as it stands, and `results` for its own steps."""

    task: Literal["try", "use", "update"]
    catalogue: str
    name: str
    files: dict[str, bytes]
    answers: bytes
    workflow_id: str = ""
    sample: str | None = None
    packages: list[Package] = []
    loaded: list[str] = []
    payload: bytes = b""
    choices: dict[str, Literal["mine", "template"]] = {}
    results: bytes = b"{}"


class Ready(Struct, frozen=True):
    """Its first message."""


class Lack(Struct, frozen=True):
    """A need that is not met. `type`: of a connection."""

    kind: Literal["connection", "package", "secret", "python", "workflow"]
    name: str
    why: str
    type: str = ""


class ToTry(Struct, frozen=True, tag=True):
    """`sample`: its name; `values`: what it has."""

    workflow: bytes
    sample: str
    values: bytes


class Made(Struct, frozen=True, tag=True, kw_only=True):
    """`lacks`: of packages and Python steps. `told`: more members of the answer, as JSON. Of an update: `open`, the
    conflicts without a choice, and `failed`, what is wrong with each sample that does not pass."""

    workflow: bytes
    needs: Needs
    lacks: list[Lack]
    unanswered: list[str]
    told: dict[str, bytes]
    is_current: bool = False
    open: list[str] = []
    failed: list[str] = []


class Refused(Struct, frozen=True, tag=True):
    """`problems`: path and message."""

    message: str
    problems: list[tuple[str, str]] = []


Ending = ToTry | Made | Refused
