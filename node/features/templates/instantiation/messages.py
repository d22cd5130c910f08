"""The messages between a node and the subprocess that fills in and merges templates.

Values are passed as JSON, because their numbers can be of any size.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

from msgspec import Struct

from node.features.templates.format.requirements import WorkflowRequirements
from node.language.packages.descriptions import PackageDescription
from node.schema.json_fields import Doc, schema_name

message_bytes_max: Final = 64 * 1024 * 1024


class TemplateJob(Struct, frozen=True, kw_only=True):
    """A request to prepare a sample run, create a workflow, or merge an update.

    `files` holds the template. `loaded` lists the step types that the node has without packages. For an update,
    `payload` is the current workflow and `results` has mock results for the steps that the user added.
    """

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


@schema_name("TemplateLack")
class MissingRequirement(Struct, frozen=True):
    """A requirement that the cluster does not meet. `type` is set only for a connection."""

    kind: Literal["connection", "package", "secret", "python", "workflow"]
    name: str
    why: str
    type: Annotated[str, Doc("The connection type, if the requirement is a connection.")] = ""


class PreparedSampleRun(Struct, frozen=True, tag=True):
    """A filled-in workflow, with the name (`sample`) and content (`values`) of the sample to run it on."""

    workflow: bytes
    sample: str
    values: bytes


class BuiltWorkflow(Struct, frozen=True, tag=True, kw_only=True):
    """A workflow that was created or updated from a template.

    `lacks` lists missing packages and Python steps. `response_fields` holds further members of the API response as
    JSON. For an update, `open` lists the unresolved conflicts and `failed` describes each failing sample.
    """

    workflow: bytes
    needs: WorkflowRequirements
    lacks: list[MissingRequirement]
    unanswered: list[str]
    response_fields: dict[str, bytes]
    is_current: bool = False
    open: list[str] = []
    failed: list[str] = []


class TemplateJobRejected(Struct, frozen=True, tag=True):
    """The job's input is invalid. `problems` holds (path, message) pairs."""

    message: str
    problems: list[tuple[str, str]] = []


TemplateJobResult = PreparedSampleRun | BuiltWorkflow | TemplateJobRejected
