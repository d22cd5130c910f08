"""What the parts of one execution's replay have in common."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

from node.coordinator.replay.jobs import RecordingReader
from node.coordinator.state.state import Execution
from node.features.debugging.replay.change import ReplayChange
from node.features.debugging.replay.decryption import RecordingDecryptor
from node.features.debugging.replay.definitions import (
    REMOVED_PREFIX,
    DefinitionPairing,
    NotReplayed,
    ReplayDefinition,
    anchor_of,
)
from node.features.debugging.replay.findings import Position, ReplayFindings
from node.features.debugging.replay.overrides import OverrideTracker
from node.features.debugging.replay.recording_index import Path, RecordingIndex, StepInRound
from node.features.debugging.replay.requests import ReplaySignedLinks
from node.features.debugging.replay.value_diff import SAME, ValueDiff
from node.features.debugging.replay.verdicts import DifferenceKind, ReplayDifference
from node.language.steps.base import StepType

tasks_beyond_max: Final = 20_000
"""Tasks of a replay, with its children, beyond twice the turns of their recordings."""
bytes_beyond_max: Final = 256 * 1024 * 1024
"""Of the results that it makes, beyond twice those that were recorded."""


@dataclass(eq=False)
class ReplaySession:
    """One call of `replay`: it is shared by the execution and its children."""

    reader: RecordingReader
    change: ReplayChange
    step_types: Mapping[str, StepType]
    has_placeholders: bool
    decryptor: RecordingDecryptor
    findings: ReplayFindings = field(default_factory=ReplayFindings)
    tasks_allowed: int = 0
    bytes_allowed: int = 0

    def spend(self, size: int) -> None:
        """For a task with results of this size. Raises NotReplayed."""
        self.tasks_allowed -= 1
        self.bytes_allowed -= size
        if self.tasks_allowed < -tasks_beyond_max:
            raise NotReplayed(
                f"it runs over {tasks_beyond_max:,} tasks more than it did (limit tasks_beyond_max)"
            )
        if self.bytes_allowed < -bytes_beyond_max:
            raise NotReplayed(
                f"its steps give over {bytes_beyond_max >> 20} MiB more than they did (limit bytes_beyond_max)"
            )


class ReplayContext:
    """`pairing`: with the definition that the execution had last."""

    def __init__(
        self,
        session: ReplaySession,
        definition: ReplayDefinition,
        pairing: DefinitionPairing,
        recording: RecordingIndex,
        parent_position: Position,
    ) -> None:
        self.session = session
        self.definition = definition
        self.pairing = pairing
        self.recording = recording
        self.record: Execution = recording.timeline.record
        self.now = self.record.created_at
        self.position: Position = (0, 0)
        """Of what was done last."""
        self.is_over = False
        """All turns of the recording have been gone through."""
        self.overrides = OverrideTracker(
            [each for each in session.change.overrides if each.execution == self.record.id],
            definition.program,
        )
        self.names = [step.id for step in definition.plan.steps]
        """By step. That of one which is found by its question is the name of the recorded step."""
        self.numbers = definition.numbers
        self.changed_signal_waits: set[StepInRound] = set()
        """Steps that wait for another signal than they did."""
        self._parent_position = parent_position

    @cached_property
    def links(self) -> ReplaySignedLinks:
        """See there."""
        return ReplaySignedLinks(self.record.id, self._values)

    def _values(self) -> list[bytes]:
        values: list[bytes] = []
        for report in self.recording.reports.values():
            result = report.result
            values += result.outputs.values()
            values += result.spawn.items if result.spawn else ()
            values += [result.wait.data or b""] if result.wait else ()
        return values

    def place_of(self, segment: int, path: Path) -> StepInRound:
        """By the step that it stands for."""
        return self.names[anchor_of(self.definition.plan.segments[segment])], path

    def rename(self, step: int, name: str) -> None:
        """A new step asks what one that is gone has asked."""
        self.names[step] = name
        self.numbers = {**self.numbers, name: step}
        self.session.findings.renamed[name.removeprefix(REMOVED_PREFIX)] = self.definition.plan.steps[step].id

    def global_position(self, position: Position) -> Position:
        """Among those of all executions."""
        return self._parent_position + position

    def report_difference(
        self,
        kind: DifferenceKind,
        step: int | tuple[str, str],
        path: Path,
        position: Position,
        *,
        differing: ValueDiff = SAME,
        text: str = "",
        seq: int | None = None,
        is_independent: bool = False,
    ) -> None:
        """Report a difference (see `Findings.tell`). `step` is an index, or the ID and effect of a removed step."""
        if isinstance(step, int):
            found = self.definition.plan.steps[step]
            step = found.id, found.effect
        turns = self.recording.timeline.turns
        difference = ReplayDifference(
            kind=kind,
            execution=self.record.id,
            workflow_id=self.record.workflow_id,
            step=step[0],
            path=path,
            effect=step[1],
            fields=differing.fields,
            fields_more=differing.more,
            text=text,
            seq=turns[min(position[0], len(turns) - 1)].last if seq is None else seq,
        )
        self.session.findings.add(self.global_position(position), difference, is_independent=is_independent)
