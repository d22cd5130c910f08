"""The options of `replay`, and the change that they describe."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from cli.common import exits
from cli.common.files import read_workflow_file
from cli.debugging.time_travel.command_parser import DebugCommandError, StepTarget, parse_step_target
from cli.debugging.time_travel.formatting import escape_unprintable
from cli.workflows.findings import SourceFile
from node.features.debugging.replay.change import MockResponse
from node.features.debugging.replay.runners.messages import DefinitionCheckResult
from node.language import codec
from node.language.loading.source import WorkflowSource
from node.language.values import from_json

DEFAULT_LAST: Final = 100


@dataclass(frozen=True, slots=True)
class ReplayOptions:
    """The command-line options, as the user gave them."""

    targets: tuple[str, ...]
    definition: str | None
    children: tuple[str, ...]
    modules: tuple[str, ...]
    answers: Mapping[str, Any] | None
    workflow: str | None
    last: int | None
    status: str | None
    tag: str | None
    since: float | None
    until: float | None
    unfinished: bool
    trials: bool
    jobs: int | None
    timeout_s: float
    logs: bool
    identities: tuple[str, ...]

    def check(self) -> None:
        """Raise `click.UsageError` for incompatible options."""
        names = ("last", "status", "tag", "since", "until", "unfinished", "trials")
        options = {"until": "before", "trials": "test-runs"}
        filters = [
            f"--{options.get(name, name)}" for name in names if getattr(self, name) not in (None, False)
        ]
        if self.workflow is not None and (self.definition is None or "@" in self.workflow):
            filters.append("--workflow")  # otherwise it names the workflow that --with replaces
        if self.targets and filters:
            raise click.UsageError(
                f"{filters[0]} selects executions, so it cannot be combined with ids or files"
            )
        if not self.targets and not filters and self.definition is None:
            raise click.UsageError("select executions with an ID, a FILE.tnx, or --workflow ID --last N")
        if self.workflow == "" or "" in self.targets:
            raise click.UsageError("an id is empty")
        if self.tag is not None and not all(self.tag.partition("=")[:2]):
            raise click.BadParameter(f"{self.tag!r} is not NAME=VALUE", param_hint="--tag")
        for target in self.targets:
            if target.lower().endswith((".json", ".yaml", ".yml")):
                raise click.UsageError(
                    f"to replay against a workflow file, use --with {escape_unprintable(target)}"
                )


class ChangedWorkflowFile(NamedTuple):
    """A file with a changed workflow. `workflow_id` is the workflow that it replaces, if the user named one."""

    path: str
    source: WorkflowSource
    workflow_id: str = ""

    @property
    def payload(self) -> bytes:
        """The definition as a node would receive it."""
        return self.source.json.encode()

    def validation_error(self, checked: DefinitionCheckResult) -> exits.Stop:
        """Return an error that lists each problem with its line, as `validate` does."""
        file = SourceFile(Path(self.path), self.source)
        lines = [
            escape_unprintable(file.describe(*each)) for each in checked.problems or [("", checked.error)]
        ]
        return exits.Stop("\n".join(lines), exits.NOT_OK)


def read_changed_workflow(path: str, workflow_id: str = "") -> ChangedWorkflowFile:
    """Read a workflow file. Exit the command if it is not a workflow."""
    source = read_workflow_file(path)
    return ChangedWorkflowFile(path, source, workflow_id)


def read_child(text: str) -> ChangedWorkflowFile:
    """Read a `--child` value: `shipping.json` or `shipping=changed.json`."""
    workflow_id, equals, path = text.partition("=")
    return (
        read_changed_workflow(path, workflow_id)
        if equals and not os.path.exists(text)
        else read_changed_workflow(text)
    )


def parse_mock_responses(pairs: Mapping[str, Any] | None) -> tuple[MockResponse, ...]:
    """Parse `risk=…` and `risk[2]=…`, with round-specific responses first. Raises `click.BadParameter`."""
    answers = []
    for name, value in (pairs or {}).items():
        try:
            named = parse_step_target(name)
        except DebugCommandError:
            named = StepTarget(name)
        try:
            answers.append(MockResponse(named.step, codec.encode(from_json(value)), named.path or None))
        except (ValueError, OverflowError, RecursionError) as error:
            raise click.BadParameter(f"{name!r} has an invalid value: {error}", param_hint="--mock") from None
    return tuple(sorted(answers, key=lambda answer: answer.path is None))
