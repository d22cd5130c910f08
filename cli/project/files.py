"""Reads all files of a project, and finds the problems that need no cluster to detect."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import Any, Final

import click
from msgspec import UNSET, json
from msgspec.structs import replace

from cli.common import exits
from cli.common.files import read_object, read_text
from cli.project.code_workflows import add_code_workflows
from cli.project.config import ProjectConfig, read_config, unknown_key_message
from cli.project.layout import Project, document_files
from cli.project.project_sources import workflow_modules
from cli.project.python_files import StepsInvalid
from cli.project.steps_package import CodePackage, read_steps
from cli.triggers.calendar_builder import make_calendar
from cli.workflows.definition_files import form_of
from cli.workflows.findings import describe_problem
from cli.workflows.folder_files import WorkflowFolder, read_folder
from node.api.requests.bodies import encode_raw_json, reader_of
from node.authorization.policies import AccessPolicy, PoliciesInvalid, parse_policies
from node.errors import ThaiyyalError
from node.features.triggers.definition import (
    ScheduleBody,
    ScheduleDefinition,
    ScheduleInvalid,
    definition_of,
    encode,
    with_interval_start,
)
from node.features.triggers.recurrence.calendar import parse_calendar
from node.features.triggers.recurrence.errors import WhenInvalid
from node.features.triggers.run_requests import check_input_templates
from node.features.triggers.webhooks.definition import WebhookBody, to_schedule, with_webhook_path
from node.features.triggers.webhooks.settings import with_default_secret
from node.language.loading.source import WorkflowSource
from node.language.v2.expressions.scope import ExpressionError
from node.system import clocks

RULES_FILE: Final = "access.cedar"
_NAME: Final = re.compile(r"[A-Za-z0-9._~-]{1,100}")
_CALENDAR_KEYS: Final = ("open", "country", "ics", "closed", "last_day", "zone")


class FieldInvalid(Exception):
    """A field of a JSON or YAML file is invalid. The `args` are its path and the message."""


@dataclass(frozen=True, slots=True)
class ResourceFile[T]:
    """A schedule, webhook or calendar file with its parsed `content`."""

    path: Path
    source: WorkflowSource
    content: T

    def describe(self, field_path: str, message: str) -> str:
        return describe_problem(self.path, self.source, field_path, message)


@dataclass(frozen=True, slots=True)
class ScheduleContent:
    """A valid schedule. `text` and `inputs` are encoded as the API encodes them, and `inputs` may be empty.

    `body` is the JSON to send. The file of a webhook is converted to a schedule, and has the `kind` "webhook".
    """

    definition: ScheduleDefinition
    text: bytes
    inputs: bytes
    body: dict[str, Any]
    kind: str


@dataclass(frozen=True, slots=True)
class RulesFile:
    """The project's access rules."""

    path: Path
    text: str
    policies: tuple[AccessPolicy, ...]


@dataclass(slots=True)
class ProjectFiles:
    """The valid files of a project. `invalid` has the titles of the other resources, such as `calendar office`.

    `deploy` uses this class for files outside a project. They have `scripts` instead of `steps`.
    """

    project: Project
    config: ProjectConfig
    workflows: WorkflowFolder
    steps: CodePackage | None = None
    scripts: list[CodePackage] = field(default_factory=list)
    calendars: dict[str, ResourceFile[dict[str, Any]]] = field(default_factory=dict)
    schedules: dict[str, ResourceFile[ScheduleContent]] = field(default_factory=dict)
    rules: RulesFile | None = None
    is_project: bool = True
    has_invalid_steps: bool = False
    invalid: set[str] = field(default_factory=set)
    other_problems: list[str] = field(default_factory=list)

    @property
    def problems(self) -> list[str]:
        """All problems that were found so far. Planning adds those that depend on the cluster."""
        return [*self.config.problems, *self.other_problems, *self.workflows.problems]


def read_project(project: Project, on: dict[str, str]) -> ProjectFiles:
    """Read a project, and add the node labels `on` to each workflow."""
    files = ProjectFiles(project, read_config(project), read_folder(project.workflows, on))
    try:
        files.steps = read_steps(project, files.config.name)
        if files.steps and workflow_modules(project):
            add_code_workflows(files.workflows, [files.steps], on)
    except StepsInvalid as error:
        files.other_problems += error.args
        files.steps, files.has_invalid_steps = None, True
    files.calendars = dict(_read_resources(files, "calendar", project.calendars, _parse_calendar))
    files.schedules = dict(_read_resources(files, "schedule", project.schedules, _parse_schedule))
    for name, file in _read_resources(
        files, "webhook", project.webhooks, partial(_parse_schedule, kind="webhook")
    ):
        if (other := files.schedules.setdefault(name, file)) is not file:
            files.other_problems.append(f"{file.path}: {other.path} has the same name; rename one of them")
    _read_rules(files, project.root / RULES_FILE)
    return files


def read_with_relative_paths(project: Project) -> ProjectFiles:
    """Read a project, so that its problems name files relative to the current directory."""
    with suppress(OSError):  # The current directory may have been deleted.
        project = Project(Path(os.path.relpath(project.root)))
    return read_project(project, {})


def _read_resources[T](
    files: ProjectFiles, kind: str, folder: Path, parse: Callable[[Path, WorkflowSource], T]
) -> Iterator[tuple[str, ResourceFile[T]]]:
    """Yield the valid files of a folder by name."""
    paths = list(filter(form_of, document_files(folder, files.other_problems.append)))
    for path in paths:
        name = path.stem
        try:
            if not _NAME.fullmatch(name):
                rule = "1 to 100 of the characters A-Z a-z 0-9 . _ ~ -"
                raise click.ClickException(
                    f"{path}: rename the file, because the name of a {kind} has {rule}"
                )
            if others := [each for each in paths if each.stem == name and each != path]:
                raise click.ClickException(f"{path}: {others[0]} is also the {kind} {name}; remove one")
            source = read_object(str(path), f"a {kind} is an object")
            try:
                yield name, ResourceFile(path, source, parse(path, source))
            except FieldInvalid as error:
                raise click.ClickException(describe_problem(path, source, *error.args)) from None
        except click.ClickException as error:
            files.other_problems.append(error.message)
            files.invalid.add(f"{kind} {name}")


def _parse_schedule(path: Path, source: WorkflowSource, kind: str = "schedule") -> ScheduleContent:
    """Validate a schedule as `PUT /v1/schedules/{name}` does, or a webhook as `PUT /v1/webhooks/{name}` does."""
    if "nodes" in source.value:
        raise FieldInvalid("nodes", f"this is a workflow, not a {kind}; move it to workflows/")
    field_path = with_webhook_path if kind == "webhook" else str
    try:
        if kind == "webhook":
            body = to_schedule(reader_of(WebhookBody).decode(source.json.encode()))
        else:
            body = reader_of(ScheduleBody).decode(source.json.encode())
        inputs = b"" if body.inputs is UNSET else encode_raw_json(bytes(body.inputs), "inputs")
        if inputs:
            check_input_templates(inputs, is_webhook="hook" in body.when)
        text = encode(replace(body, inputs=UNSET, when=with_default_secret(body.when, path.stem)))
        definition = definition_of(with_interval_start(text, clocks.wall()))
        sent = json.decode(encode(body)) if kind == "webhook" else source.value
        return ScheduleContent(definition, text, inputs, sent, kind)
    except ThaiyyalError as error:
        problem = next(iter(getattr(error, "problems", ())), None)
        raise FieldInvalid(
            *((problem.path or kind, problem.message) if problem else (kind, error.message))
        ) from None
    except ScheduleInvalid as error:
        raise FieldInvalid(field_path(error.path), str(error)) from None
    except ExpressionError as error:
        raise FieldInvalid("inputs", str(error)) from None


def _parse_calendar(path: Path, source: WorkflowSource) -> dict[str, Any]:
    """Build a calendar from a file whose keys are the options of `schedules calendars set`."""
    given: dict[str, list[str]] = {key: [] for key in _CALENDAR_KEYS}
    for key, value in source.value.items():
        if key not in given:
            raise FieldInvalid(key, unknown_key_message(key, _CALENDAR_KEYS))
        is_single = key in ("last_day", "zone")
        given[key] = value if isinstance(value, list) and not is_single else [value]
        if not all(isinstance(each, str) for each in given[key]):
            raise FieldInvalid(
                key, "must be a string" if is_single else "must be a string or an array of strings"
            )
    if not any(given[key] for key in ("open", "country", "ics", "closed")):
        raise FieldInvalid("calendar", "needs at least one of the keys open, country, ics and closed")
    try:
        body = make_calendar(
            today=datetime.now().astimezone().date(),
            open_days=",".join(given["open"]) or None,
            countries=given["country"],
            files=[str(path.parent / each) for each in given["ics"]],
            closed=given["closed"],
            until=next(iter(given["last_day"]), None),
            zone=next(iter(given["zone"]), None),
        ).body
        parse_calendar(body)
    except click.ClickException as error:
        option = str(getattr(error, "param_hint", None) or "calendar")
        raise FieldInvalid(option.strip("-'").replace("-", "_"), error.message) from None
    except WhenInvalid as error:
        raise FieldInvalid(error.path, str(error)) from None
    return body


def _read_rules(files: ProjectFiles, path: Path) -> None:
    for other in sorted(set(path.parent.glob("[!.]*.cedar")) - {path}):
        files.other_problems.append(f"{other}: access rules are read only from {RULES_FILE}; move them there")
    if not path.exists() and not path.is_symlink():
        return
    try:
        text = read_text(str(path))
        files.rules = RulesFile(path, text, parse_policies(text))
    except exits.Stop as error:
        files.other_problems.append(error.message)
    except PoliciesInvalid as error:
        for place, message in error.problems:
            line = re.match(r"line (\d+)", place)
            files.other_problems.append(f"{path}:{line[1] if line else 1}: {message}")
