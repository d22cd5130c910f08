"""The top-level `_template` key, which records the template that a workflow was created from.

Workflow loaders ignore the key. It includes a snapshot of the template (`base`), because catalogues change and old
workflow versions are dropped, while this key travels with the workflow into Git and to other clusters. The snapshot is
a single string, so that no tool mistakes its steps for the workflow's own, and a diff shows it as one line.
"""

from __future__ import annotations

import base64
import json
import zlib
from collections.abc import Mapping
from typing import Any, Final

import msgspec
from msgspec import Struct

from node.features.templates.format.parameters import FilledTemplate, fill_template
from node.features.templates.format.template import FILE_BYTES_MAX, Template, TemplateMetadata, Tree
from node.language.errors import WorkflowError

KEY: Final = "_template"
_BASE_BYTES_MAX: Final = 8 * FILE_BYTES_MAX  # two files, which JSON escaping may enlarge


class OriginInvalid(WorkflowError):
    """The `_template` key cannot be read because it was edited by hand."""

    def __init__(self, reason: object) -> None:
        advice = "Copy it from an earlier version (`thaiyyal-node workflows show ID@VERSION`)"
        super().__init__(f"`{KEY}` of the workflow cannot be read: {reason}. {advice}")


class TemplateOrigin(Struct, frozen=True):
    """The template and parameter values that a workflow was created from.

    `answers` holds only the values that the user gave; other parameters follow the template's defaults. `base` is the
    template snapshot as JSON, compressed with zlib and encoded as base64.
    """

    catalogue: str
    name: str
    version: str
    hash: str
    answers: Tree = {}
    base: str = ""


class _BaseTemplate(Struct):
    workflow: Tree
    parameters: dict[str, Tree]
    schedule: Tree | None = None


def instantiate_template(
    catalogue: str, template: Template, answers: Mapping[str, Any], workflow_id: str
) -> FilledTemplate:
    """Return the workflow to register, with its origin, and its schedule. Raises `TemplateInvalid`."""
    workflow, schedule = with_workflow_id(fill_template(template, answers), workflow_id)
    return FilledTemplate(
        workflow | {KEY: msgspec.to_builtins(build_origin(catalogue, template, answers))}, schedule
    )


def with_workflow_id(made: FilledTemplate, workflow_id: str) -> FilledTemplate:
    """Set the workflow ID in the workflow and schedule, and drop any origin that the template itself has."""
    workflow = {key: value for key, value in made.workflow.items() if key != KEY}
    schedule = made.schedule and {"workflow": workflow_id} | made.schedule | {"workflow": workflow_id}
    return FilledTemplate(workflow | {"workflow_id": workflow_id}, schedule)


def build_origin(catalogue: str, template: Template, answers: Mapping[str, Any]) -> TemplateOrigin:
    """Return the origin of a workflow that is created from `template` with these answers."""
    about = template.about
    places = {
        name: {key: each[key] for key in ("at", "format") if key in each}
        for name, each in about.parameters.items()
    }
    text = json.dumps({"workflow": template.workflow, "parameters": places, "schedule": about.schedule})
    base = base64.b64encode(zlib.compress(text.encode(), 9)).decode()
    return TemplateOrigin(catalogue, template.name, about.version, template.hash, dict(answers), base)


def read_template_origin(payload: bytes) -> TemplateOrigin | None:
    """Return the origin in a workflow's JSON, or None if it was not created from a template.

    The rest of the JSON is skipped without building objects. Raises `OriginInvalid`.
    """
    if f'"{KEY}"'.encode() not in payload:
        return None
    try:
        return msgspec.json.decode(payload, type=_OriginEnvelope).origin
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise OriginInvalid(error) from None


class _OriginEnvelope(Struct):
    origin: TemplateOrigin | None = msgspec.field(default=None, name=KEY)


def base_template(origin: TemplateOrigin) -> Template:
    """Restore the template snapshot, with only the parts that `fill_template` needs. Raises `OriginInvalid`."""
    try:
        text = zlib.decompressobj().decompress(base64.b64decode(origin.base), _BASE_BYTES_MAX)
        base = msgspec.convert(json.loads(text), _BaseTemplate)
    except ValueError, zlib.error, RecursionError:
        raise OriginInvalid("its `base` is missing or damaged") from None
    about = TemplateMetadata(
        origin.name, version=origin.version, parameters=base.parameters, schedule=base.schedule
    )
    return Template(origin.name, about, base.workflow, "", "", {}, origin.hash)
