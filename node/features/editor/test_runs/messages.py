"""Between a node and a process that computes for it: a job, what that wants on the way, and how it ends."""

from __future__ import annotations

from typing import Final, Literal

import msgspec
from msgspec import Struct

from node.language.messages import WorkflowClassification
from node.language.packages.descriptions import PackageDescription, Schema

message_bytes_max: Final = 96 * 1024 * 1024
"""A drawing twice, and the biggest inputs."""


class RunOutline(Struct, frozen=True):
    """An execution whose values count. `types`: of its steps that have a result."""

    id: str
    types: dict[str, str]
    is_whole: bool
    classification: WorkflowClassification | None = msgspec.field(
        default=None, name="marks"
    )  # see `questions.Values`
    row: bytes = b""


class EditorJob(Struct, frozen=True, kw_only=True, tag=True):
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
    packages: list[PackageDescription] = []  # those whose steps it may have, as `Packages` orders them
    with_code: dict[str, Schema] = {}  # of the data of those in `own` that have Code


class SampleJob(Struct, frozen=True, kw_only=True, tag=True):
    """It ends with `Derived`, or is refused. As `Job`; `connected`: those of `own` that take a connection."""

    workflow: bytes
    sample: bytes
    own: dict[str, str]
    connected: list[str]
    packages: list[PackageDescription]
    with_code: dict[str, Schema]


class EditorProcessReady(Struct, frozen=True, tag=True):
    """The process has started."""


class ValuesRequest(Struct, frozen=True, tag=True):
    """It is answered by `questions.Values`."""

    execution_id: str
    steps: tuple[str, ...]
    inputs: bool
    definition: bool


class PreviewResponse(Struct, frozen=True, tag=True):
    """The body of the answer."""

    json: bytes


class DerivedTestRun(Struct, frozen=True, tag=True):
    """What is to be started; see `workflow.trials.derive.Trial`."""

    definition: bytes
    inputs: bytes
    places: dict[str, str]
    corrects: str | None
    classification: WorkflowClassification | None = msgspec.field(
        default=None, name="marks"
    )  # of the drawing
    workflow_id: str = ""


class EditorJobRejected(Struct, frozen=True, tag=True):
    """`code`: of the API; `problems`: (path, message)."""

    code: str
    message: str
    problems: list[tuple[str, str]] = []


EditorJobResult = PreviewResponse | DerivedTestRun | EditorJobRejected
FromProcess = EditorProcessReady | ValuesRequest | EditorJobResult
