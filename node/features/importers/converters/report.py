"""What an import gives: workflows, and for each construct of the file what has become of it."""

from __future__ import annotations

from typing import Any, Final, Literal

from msgspec import Struct, field

from node.language.errors import WorkflowError

Verdict = Literal["same", "different", "not_carried_over"]
Tree = dict[str, Any]

SOURCE_BYTES_MAX: Final = 10 * 1024 * 1024
NOT_CARRIED_OVER: Final = "not_carried_over"
"""The code with which a step fails that stands for what has not come along."""


class NotImportable(WorkflowError):
    """The file as a whole: the text says why, and what to do."""


class ImportedConstruct(Struct, frozen=True, omit_defaults=True):
    """A node, state or task of the file, or a setting of the whole.

    `name`, `kind`: as its engine calls it and its type. `how`: one sentence, unless it is the same. `steps`: the ids of
    what it has become, in `workflow`.
    """

    name: str
    kind: str
    verdict: Verdict
    how: str = ""
    workflow: str = ""
    steps: tuple[str, ...] = ()


class ImportPrerequisite(Struct, frozen=True, omit_defaults=True):
    """What the workflows need and an import does not bring. `type`: of a connection. `about` never has a value."""

    kind: Literal["connection", "secret", "package", "schedule", "trigger", "workflow"]
    name: str
    about: str
    type: str = ""


class ImportResult(Struct):
    """`workflows`: by their ids, the main one first. `files`: others to be written beside them, by their paths."""

    engine: str
    workflows: dict[str, Tree] = field(default_factory=dict)
    constructs: list[ImportedConstruct] = field(default_factory=list)
    to_make: list[ImportPrerequisite] = field(default_factory=list)
    files: dict[str, str] = field(default_factory=dict)

    @property
    def is_complete(self) -> bool:
        """Has everything come along, the same or otherwise?"""
        return all(each.verdict != NOT_CARRIED_OVER for each in self.constructs)


def schedule_path(name: str) -> str:
    """Among the `files`, for a schedule or trigger that is to be made."""
    return f"{name}.schedule.json"


def escape_templates(value: Any) -> Any:
    """A value of the file for the `data` of a step, where two braces would begin a template."""
    if isinstance(value, str):
        return value.replace("{{", '{{ "{{" }}')
    if isinstance(value, dict):
        return {name: escape_templates(each) for name, each in value.items()}
    return [escape_templates(each) for each in value] if isinstance(value, list) else value


def failing_step(step_id: str, reason: str, original: Any) -> Tree:
    """In the place of what has not come along."""
    data = {"code": NOT_CARRIED_OVER, "message": escape_templates(reason)}
    return {"id": step_id, "type": "fail", "data": data, "_source": original}
