"""A sample of an execution: from its recording, which alone has the results of steps in loops."""

from __future__ import annotations

from datetime import UTC, datetime

from node.coordinator.leader.views import nobody_runs, view_of
from node.coordinator.replay.jobs import Job, Reading
from node.errors import Conflict, NotRecorded, TooLarge
from node.sampling.endings import ended_of
from workflow import codec
from workflow.definition import LoadError
from workflow.templates.parameters import value_at
from workflow.templates.publishing.drawn import masked_places, results_of, written
from workflow.templates.template import FILE_BYTES_MAX
from workflow.trials.drawing import tree_of
from workflow.trials.given import PREFIX, TRIAL
from workflow.trials.sampling import loaded


class DrawSample(Job[bytes], frozen=True):
    """The answer is that of the route, sealed."""

    def answer(self, reading: Reading) -> bytes:
        reading.withhold_marked()
        timeline = reading.timeline(self.id)
        x, definition = timeline.record, timeline.definition
        if x.status not in ("completed", "failed"):
            raise Conflict(
                f"execution {self.id} is {x.status or 'not at its end'}: take one that has completed or failed"
            )
        if not (timeline.last and definition.payload) or timeline.exact_until is not None:
            text = f"execution {self.id} has no whole recording, of which a sample is made: run the workflow again"
            raise NotRecorded(text, last_event=timeline.last, exact_until=timeline.exact_until)
        tree = tree_of(definition.payload)
        if TRIAL in tree:
            raise Conflict(f"execution {self.id} is a trial: take one whose steps have really run")
        try:
            plan = loaded(tree).plan
        except LoadError as error:
            raise Conflict(
                f"the definition of execution {self.id} does not load here: {error.text}"
            ) from None
        results = {(each.step, each.path): each.value for each in timeline.results if each.value}
        view = view_of(x, definition.plan, nobody_runs, steps=True)
        runs = ended_of(view, results, reading.opened, reading.opened_text).runs
        inputs = {} if x.context is None else reading.opened(x.context)
        if type(inputs) is dict:
            inputs = {name: each for name, each in inputs.items() if not name.startswith(PREFIX)}
        sample = {
            "now": f"{datetime.fromtimestamp(x.created_at, UTC):%Y-%m-%dT%H:%M:%SZ}",
            "inputs": written(inputs),
            "results": results_of(plan, runs, reading.masked),
        }
        withheld = []
        for path in masked_places(sample, reading.masked):
            holder = value_at(sample, path[:-1])
            withheld.append({"place": ".".join(map(str, path)), "mask": holder[path[-1]]})
            holder[path[-1]] = None
        if len(codec.encode(sample)) > FILE_BYTES_MAX:
            raise TooLarge(f"a sample of execution {self.id} would have more than 1 MiB: take a smaller one")
        head = {"id": self.id, "workflow_id": x.workflow_id, "status": x.status}
        return reading.sealed(
            head | {"sample": sample, "withheld": withheld, "steps": sorted({run.id for run in runs})}
        )
