"""The state that the components of one replay share."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import Final

from node.coordinator.state.executions.execution import Execution
from node.features.debugging.recordings.jobs import RecordingReader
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
from node.features.debugging.replay.local_code import local_function
from node.features.debugging.replay.overrides import OverrideTracker
from node.features.debugging.replay.recording_index import Path, RecordingIndex, StepInRound
from node.features.debugging.replay.requests import ReplaySignedLinks
from node.features.debugging.replay.value_diff import SAME, ValueDiff
from node.features.debugging.replay.verdicts import DifferenceKind, ReplayDifference
from node.language.steps.base import StepType
from thaiyyal.workflows.turns import TurnHandler

tasks_beyond_max: Final = 20_000
"""The extra tasks that a replay and its children may run, beyond twice their recorded turns."""
bytes_beyond_max: Final = 256 * 1024 * 1024
"""The extra result bytes that a replay may produce, beyond twice the recorded size."""


@dataclass(eq=False)
class ReplaySession:
    """The state of one call to `replay`, shared by the execution and its children."""

    reader: RecordingReader
    change: ReplayChange
    step_types: Mapping[str, StepType]
    has_placeholders: bool
    decryptor: RecordingDecryptor
    findings: ReplayFindings = field(default_factory=ReplayFindings)
    tasks_allowed: int = 0
    bytes_allowed: int = 0

    @property
    def is_redacted(self) -> bool:
        """Whether some values are placeholders or masks, on which a workflow function cannot run."""
        return self.has_placeholders or bool(self.decryptor.masks)

    def spend(self, size: int) -> None:
        """Count one task with results of `size` bytes. Raises `NotReplayed` if a limit is exceeded."""
        self.tasks_allowed -= 1
        self.bytes_allowed -= size
        if self.tasks_allowed < -tasks_beyond_max:
            raise NotReplayed(
                f"it runs over {tasks_beyond_max:,} more tasks than the original did (limit tasks_beyond_max)"
            )
        if self.bytes_allowed < -bytes_beyond_max:
            raise NotReplayed(
                f"its steps return over {bytes_beyond_max >> 20} MiB more than they originally did (limit "
                "bytes_beyond_max)"
            )


class ReplayContext:
    """The state of one execution's replay. `pairing` refers to the last definition that the execution used."""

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
        """The position of the latest action."""
        self.is_over = False
        """Whether all turns of the recording have been applied."""
        self.overrides = OverrideTracker(
            [each for each in session.change.overrides if each.execution == self.record.id],
            definition.program,
        )
        self.names = [step.id for step in definition.plan.steps]
        """The name of each step. A step that was matched by its request takes the recorded step's name."""
        self.numbers = definition.numbers
        self.changed_signal_waits: set[StepInRound] = set()
        """The steps that wait for a different signal than they originally did."""
        self.function = None if session.is_redacted else local_function(definition.plan)
        """The local code of a code workflow. `turns` holds it while it is suspended."""
        self.turns = TurnHandler()
        self._parent_position = parent_position

    @cached_property
    def links(self) -> ReplaySignedLinks:
        """The provider of signed links for this execution."""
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
        """Return the name of the step that represents the segment, and the path."""
        return self.names[anchor_of(self.definition.plan.segments[segment])], path

    def rename(self, step: int, name: str) -> None:
        """Treat a new step as the removed step `name`, because it sends the same request."""
        self.names[step] = name
        self.numbers = {**self.numbers, name: step}
        self.session.findings.renamed[name.removeprefix(REMOVED_PREFIX)] = self.definition.plan.steps[step].id

    def global_position(self, position: Position) -> Position:
        """Convert a position so that it can be ordered among those of all executions in the replay."""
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
        """Report a difference (see `ReplayFindings.add`). `step` is an index, or the ID and effect of a
        removed step.
        """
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
