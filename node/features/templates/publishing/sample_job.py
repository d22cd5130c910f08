"""Builds a sample from an execution's recording, which is the only source of step results inside loops."""

from __future__ import annotations

from datetime import UTC, datetime

from node.coordinator.leader.reads.views import nobody_runs, view_of
from node.errors import Conflict, NotRecorded, TooLarge
from node.features.debugging.recordings.jobs import RecordingJob, RecordingReader
from node.features.editor.test_runs.planning.editor_workflow import parse_workflow_json
from node.features.editor.test_runs.planning.sample_definition import load_with_placeholders
from node.features.editor.test_runs.sample_runs.finished_run import read_finished_run
from node.features.templates.format.parameters import value_at
from node.features.templates.format.publishing.execution_sample import (
    masked_paths,
    sample_results,
    to_sample_json,
)
from node.features.templates.format.template import FILE_BYTES_MAX
from node.features.templates.publishing.responses import ExecutionSampleView, WithheldValue
from node.language import codec
from node.language.definition import LoadError
from node.language.mocks.provided_results import PREFIX, TEST_RUN_KEY


class BuildExecutionSample(RecordingJob[bytes], frozen=True, tag="DrawSample"):
    """A job that returns the response of `GET /v1/executions/{id}/sample`, encrypted."""

    def execute(self, reading: RecordingReader) -> bytes:
        reading.mask_all_classified()
        timeline = reading.timeline(self.id)
        x, definition = timeline.record, timeline.definition
        if x.status not in ("completed", "failed"):
            raise Conflict(
                f"execution {self.id} is {x.status or 'still running'}: use one that has completed or failed"
            )
        if not (timeline.last and definition.payload) or timeline.exact_until is not None:
            text = (
                f"execution {self.id} has no complete recording to create a sample from: run the workflow "
                "again"
            )
            raise NotRecorded(text, last_event=timeline.last, exact_until=timeline.exact_until)
        tree = parse_workflow_json(definition.payload)
        if TEST_RUN_KEY in tree:
            raise Conflict(f"execution {self.id} is a test run: use an execution whose steps actually ran")
        try:
            plan = load_with_placeholders(tree).plan
        except LoadError as error:
            raise Conflict(
                f"the definition of execution {self.id} cannot be loaded on this node: {error.text}"
            ) from None
        results = {(each.step, each.path): each.value for each in timeline.results if each.value}
        view = view_of(x, definition.plan, nobody_runs, steps=True)
        runs = read_finished_run(view, results, reading.decrypt, reading.decrypt_text).runs
        inputs = {} if x.context is None else reading.decrypt(x.context)
        if type(inputs) is dict:
            inputs = {name: each for name, each in inputs.items() if not name.startswith(PREFIX)}
        sample = {
            "now": f"{datetime.fromtimestamp(x.created_at, UTC):%Y-%m-%dT%H:%M:%SZ}",
            "inputs": to_sample_json(inputs),
            "results": sample_results(plan, runs, reading.masked),
        }
        withheld: list[WithheldValue] = []
        for path in masked_paths(sample, reading.masked):
            holder = value_at(sample, path[:-1])
            withheld.append({"place": ".".join(map(str, path)), "mask": holder[path[-1]]})
            holder[path[-1]] = None
        response = ExecutionSampleView(
            id=self.id,
            workflow_id=x.workflow_id,
            status=x.status,
            sample=sample,
            withheld=withheld,
            steps=sorted({run.id for run in runs}),
        )
        try:
            if len(codec.encode(sample)) <= FILE_BYTES_MAX:
                return reading.encrypt(response)
        except codec.CodecError as error:  # The results together exceed the size or depth of one value.
            raise TooLarge(
                f"cannot create a sample of execution {self.id} ({error}): use a smaller execution"
            ) from None
        raise TooLarge(f"a sample of execution {self.id} would exceed 1 MiB: use a smaller execution")
