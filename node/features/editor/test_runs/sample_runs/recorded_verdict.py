"""Computes the verdict of a sample run on a cluster from its recording.

Only the recording has the results of steps inside loops.
"""

from __future__ import annotations

from typing import Any, Final

from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.errors import Forbidden, NotFound, NotRecorded
from node.features.debugging.recordings.jobs import RecordingJob, RecordingReader
from node.features.editor.test_runs.planning.verdicts import build_verdict
from node.features.editor.test_runs.sample_runs.finished_run import read_finished_run
from node.language.mocks.provided_results import PREFIX
from node.language.mocks.sample_steps import SAMPLE
from node.language.values import Value

_SAMPLE_FIELD_TYPES: Final[dict[str, Any]] = {"results": dict, "expect": list, "expect_error": dict | None}


class ComputeVerdict(RecordingJob[bytes], frozen=True, tag="JudgeTrial"):
    """A job that evaluates a finished sample run. It returns `SampleVerdict.as_value()`, encrypted."""

    def execute(self, reading: RecordingReader) -> bytes:
        timeline = reading.timeline(self.id)
        x, definition = timeline.record, timeline.definition
        inputs = {} if x.context is None else reading.decrypt(x.context)
        self._check_unmasked(reading)
        sample = inputs.get(PREFIX + SAMPLE) if type(inputs) is dict else None
        if not _is_sample(sample):
            raise NotFound(f"execution {self.id} is not a test run with sample data, so it has no verdict")
        if not (timeline.last and definition.payload):
            text = f"the recording of test run {self.id} is no longer stored; run the sample again"
            raise NotRecorded(text, last_event=0, exact_until=None)
        results = {(each.step, each.path): each.value for each in timeline.results if each.value}
        view = view_of(x, definition.plan, nobody_runs, steps=True)
        ended = read_finished_run(view, results, reading.decrypt, reading.decrypt_text)
        self._check_unmasked(reading)
        assert sample is not None
        return reading.encrypt(build_verdict(reading.plan(definition.payload), sample, ended).as_value())

    def _check_unmasked(self, reading: RecordingReader) -> None:
        """Raise `Forbidden` if any value is masked, because different values can have equal masks."""
        if reading.masked:
            masks = ", ".join(sorted(reading.masked))
            raise Forbidden(
                f"values of test run {self.id} are masked for you ({masks}) and cannot be compared"
            )


def _is_sample(given: Value) -> bool:
    """Return whether the value has the shape of a sample. Anyone can pass an input with that name."""
    return type(given) is dict and all(
        name in given and isinstance(given[name], kind) for name, kind in _SAMPLE_FIELD_TYPES.items()
    )
