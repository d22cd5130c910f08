"""Between a node and a process that computes for it: a job, what that wants on the way, and how it ends."""

from __future__ import annotations

from typing import Final, Literal

from msgspec import Struct

from workflow.messages import Marks
from workflow.packages.described import Package, Schema

message_bytes_max: Final = 96 * 1024 * 1024
"""A drawing twice, and the biggest inputs."""


class RunOutline(Struct, frozen=True):
    """An execution whose values count. `types`: of its steps that have a result."""

    id: str
    types: dict[str, str]
    is_whole: bool
    marks: Marks | None = None  # see `questions.Values`
    row: bytes = b""


class Job(Struct, frozen=True, kw_only=True, tag=True):
    """`workflow` and `inputs` are JSON as it was sent. `own`: the effect of each Python step."""

    task: Literal["look", "expression", "template", "step", "up_to", "to_end"]
    workflow: bytes
    step: str | None
    runs: list[RunOutline]
    item: tuple[int, ...]
    inputs: bytes | None
    own: dict[str, str]
    text: str = ""
    field: str = ""
    send: tuple[str, ...] = ()
    packages: list[Package] = []  # those whose steps it may have, as `Packages` orders them
    with_code: dict[str, Schema] = {}  # of the data of those in `own` that have Code


class SampleJob(Struct, frozen=True, kw_only=True, tag=True):
    """It ends with `Derived`, or is refused. As `Job`; `connected`: those of `own` that take a connection."""

    workflow: bytes
    sample: bytes
    own: dict[str, str]
    connected: list[str]
    packages: list[Package]
    with_code: dict[str, Schema]


class Ready(Struct, frozen=True, tag=True):
    """The process has started."""


class Want(Struct, frozen=True, tag=True):
    """It is answered by `questions.Values`."""

    execution_id: str
    steps: tuple[str, ...]
    inputs: bool
    definition: bool


class Answered(Struct, frozen=True, tag=True):
    """The body of the answer."""

    json: bytes


class Derived(Struct, frozen=True, tag=True):
    """What is to be started; see `workflow.trials.derive.Trial`."""

    definition: bytes
    inputs: bytes
    places: dict[str, str]
    corrects: str | None
    marks: Marks | None = None  # of the drawing
    workflow_id: str = ""


class Refused(Struct, frozen=True, tag=True):
    """`code`: of the API; `problems`: (path, message)."""

    code: str
    message: str
    problems: list[tuple[str, str]] = []


Ending = Answered | Derived | Refused
FromProcess = Ready | Want | Ending
