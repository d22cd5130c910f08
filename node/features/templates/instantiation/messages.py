"""Between a node and the process that fills in and merges templates. Values are JSON: their numbers have any size."""

from __future__ import annotations

from typing import Final, Literal

from msgspec import Struct

from node.features.templates.format.requirements import WorkflowRequirements
from node.language.packages.descriptions import PackageDescription

message_bytes_max: Final = 64 * 1024 * 1024


class TemplateJob(Struct, frozen=True, kw_only=True):
    """`files`: of the template. `loaded`: the step types that the node has without packages. Of an update:
    `payload`, the workflow as it stands, and `results` for its own steps."""

    task: Literal["try", "use", "update"]
    catalogue: str
    name: str
    files: dict[str, bytes]
    answers: bytes
    workflow_id: str = ""
    sample: str | None = None
    packages: list[PackageDescription] = []
    loaded: list[str] = []
    payload: bytes = b""
    choices: dict[str, Literal["mine", "template"]] = {}
    results: bytes = b"{}"


class TemplateProcessReady(Struct, frozen=True):
    """Its first message."""


class MissingRequirement(Struct, frozen=True):
    """A need that is not met. `type`: of a connection."""

    kind: Literal["connection", "package", "secret", "python", "workflow"]
    name: str
    why: str
    type: str = ""


class PreparedSampleRun(Struct, frozen=True, tag=True):
    """`sample`: its name; `values`: what it has."""

    workflow: bytes
    sample: str
    values: bytes


class BuiltWorkflow(Struct, frozen=True, tag=True, kw_only=True):
    """`lacks`: of packages and Python steps. `told`: more members of the answer, as JSON. Of an update: `open`, the
    conflicts without a choice, and `failed`, what is wrong with each sample that does not pass."""

    workflow: bytes
    needs: WorkflowRequirements
    lacks: list[MissingRequirement]
    unanswered: list[str]
    told: dict[str, bytes]
    is_current: bool = False
    open: list[str] = []
    failed: list[str] = []


class TemplateJobRejected(Struct, frozen=True, tag=True):
    """`problems`: path and message."""

    message: str
    problems: list[tuple[str, str]] = []


TemplateJobResult = PreparedSampleRun | BuiltWorkflow | TemplateJobRejected
