"""A loaded workflow: frozen, and nothing but data."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Final

from node.language.errors import WorkflowError
from node.language.policies.policy import NO_POLICY, WorkflowPolicy, code_labels
from node.language.steps.base import Step, StepParameters, StepType
from node.language.values import Value


@dataclass(frozen=True, slots=True)
class ValidationIssue:
    """One thing wrong with a payload. `path` is its place, such as `nodes[3].data.value`."""

    path: str
    message: str


class LoadError(WorkflowError):
    """A payload cannot be loaded. `text` is the original's wording of the first problem."""

    def __init__(
        self, text: str, problems: list[ValidationIssue] | None = None, *, code: str = "workflow_invalid"
    ) -> None:
        super().__init__(text)
        self.text = text
        self.problems = problems or [ValidationIssue("", text)]
        self.code = code


@dataclass(frozen=True, slots=True)
class FlowEdge:
    """An edge of the payload. A `handle` (None: none) makes it conditional, the empty text too."""

    source: str
    target: str
    handle: str | None = None


@dataclass(frozen=True, slots=True)
class InputSpec:
    """One declared field: an input of a workflow, or a question of a form."""

    name: str
    type: str | None = None  # string | number | boolean | array | object | bytes | any
    required: bool = False
    has_default: bool = False
    default: Value = None
    title: str = ""
    description: str = ""
    choices: tuple[Value, ...] = ()  # texts or numbers; of an array: what its elements may be
    format: str | None = None  # of a text: lines | date | datetime
    new_keys: tuple[str, ...] = ()  # those of `inputs.LEVEL2_KEYS` that its declaration has


@dataclass(frozen=True, slots=True)
class DeclaredClassification:
    """The `class` and `subject` of a payload. Classes are sorted; steps are there by id."""

    subjects: tuple[str, ...] = ()
    inputs: Mapping[str, tuple[str, ...]] = field(default_factory=dict)  # as `Marks.inputs`
    steps: Mapping[str, tuple[str, ...]] = field(default_factory=dict)  # (): it lets go
    item_subjects: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    paths: tuple[str, ...] = ()  # of all these in the payload
    ignored: tuple[ValidationIssue, ...] = ()  # keys of these names that are taken for the editor's
    is_sure: bool = True  # see `Marks.is_sure`
    problems: tuple[
        ValidationIssue, ...
    ] = ()  # of marks and facts: it is refused when it is sent; a stored version runs
    new_syntax_path: str = ""  # the first mark that releases below feature level 8 do not load


NO_CLASSIFICATION: Final = DeclaredClassification()


@dataclass(frozen=True)
class Definition:
    """What a payload says. `steps` keep the order of the payload; ids may repeat until check_graph has looked."""

    level: int
    workflow_id: str
    steps: tuple[Step, ...]
    edges: tuple[FlowEdge, ...]
    inputs: Mapping[str, InputSpec]
    step_types: Mapping[str, StepType] = field(repr=False, compare=False)
    canonical: bytes = field(repr=False)
    limits: WorkflowPolicy = NO_POLICY
    classification: DeclaredClassification = NO_CLASSIFICATION
    packages: tuple[str, ...] = ()  # pins of those that its steps are of, sorted

    def parameters_of(self, step: Step) -> tuple[str, StepParameters] | None:
        """The name of the user's function that a step runs, and what it takes; None for steps of other types."""
        found = self.type_of(step)
        return None if found is None or found.parameters is None else (found.name, found.parameters)

    def type_of(self, step: Step) -> StepType | None:
        """Of a `task`: the one that it names."""
        is_task = self.level == 2 and step.type == "task"
        return self.step_types.get(str((step.data or {}).get("step")) if is_task else step.type)

    def package_of(self, step: Step) -> str:
        """The pin; "" for a step of no package."""
        found = self.type_of(step) if self.packages else None
        return "" if found is None else found.package

    def fields_of(self, step: Step) -> tuple[Any, str]:
        """What the payload gives to the function of a step, and where. A template may stand for all of it."""
        data, path = step.raw or {}, f"nodes[{step.index}].data"
        is_task = self.level == 2 and step.type == "task"
        return (data.get("args") or {}, f"{path}.args") if is_task else (data, path)

    def connection_of(self, step: Step) -> str:
        """The name of the one that a step uses; "" if none, or if a template gives the `client` of an `http` step."""
        name = None
        if step.type == "http":
            name = (step.data or {}).get("client")
        elif self.packages and (own := self.parameters_of(step)) is not None and own[1].connection:
            name = self.fields_of(step)[0].get("connection")
        return name if type(name) is str and "{{" not in name else ""

    @cached_property
    def required_labels(self) -> Mapping[str, str]:
        """What a node must have to get any of its steps, but for its region: it may have other code."""
        return code_labels(self.limits.labels)

    @cached_property
    def hash(self) -> bytes:
        """The content hash by which a plan is known."""
        return hashlib.sha256(self.canonical).digest()
