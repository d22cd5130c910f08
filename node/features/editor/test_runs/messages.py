"""The messages between a node and an editor subprocess: jobs, requests for values, and results."""

from __future__ import annotations

from typing import Final, Literal

import msgspec
from msgspec import Struct

from node.language.messages import WorkflowClassification
from node.language.packages.descriptions import PackageDescription, Schema

message_bytes_max: Final = 96 * 1024 * 1024
"""The message size limit, which fits two copies of a workflow and the largest inputs."""


class RunOutline(Struct, frozen=True):
    """An execution that supplies values. `types` maps each step that has a result to its type."""

    id: str
    types: dict[str, str]
    is_whole: bool
    # see `SourceExecutionValues`
    classification: WorkflowClassification | None = msgspec.field(default=None, name="marks")
    row: bytes = b""


class EditorJob(Struct, frozen=True, kw_only=True, tag=True):
    """A request for a preview or for the definition of a test run.

    `workflow` and `inputs` are JSON as the caller sent it. `own` gives the effect of each Python step.
    """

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
    packages: list[PackageDescription] = []  # those that it may use, in the order of `Packages`
    with_code: dict[str, Schema] = {}  # data schemas of the Python steps with `Code` fields


class SampleJob(Struct, frozen=True, kw_only=True, tag=True):
    """A request for the definition of a sample run. The result is an `EncodedTestRun` or a rejection.

    The fields are as in `EditorJob`. `connected` lists the Python steps that take a connection.
    """

    workflow: bytes
    sample: bytes
    own: dict[str, str]
    connected: list[str]
    packages: list[PackageDescription]
    with_code: dict[str, Schema]


class ValuesRequest(Struct, frozen=True, tag=True):
    """Asks the node for recorded values, which it returns as `SourceExecutionValues`."""

    execution_id: str
    steps: tuple[str, ...]
    inputs: bool
    definition: bool


class PreviewResponse(Struct, frozen=True, tag=True):
    """The JSON body of a preview's API response."""

    json: bytes


class EncodedTestRun(Struct, frozen=True, tag=True):
    """The encoded form of a `DerivedTestRun`, ready to be started."""

    definition: bytes
    inputs: bytes
    places: dict[str, str]
    corrects: str | None
    # of the whole editor workflow
    classification: WorkflowClassification | None = msgspec.field(default=None, name="marks")
    workflow_id: str = ""


class EditorJobRejected(Struct, frozen=True, tag=True):
    """The job was rejected. `code` is an API error code, and `problems` holds (path, message) pairs."""

    code: str
    message: str
    problems: list[tuple[str, str]] = []


EditorJobResult = PreviewResponse | EncodedTestRun | EditorJobRejected
FromProcess = ValuesRequest | EditorJobResult
