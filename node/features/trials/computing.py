"""The process that reads drawings and computes their expressions for a node: jobs on stdin, answers on stdout.

Whatever an expression does, it does it here: with bounds on memory and processor time, and to be killed by the node
when those do not end it. It has no secrets, no keys and no user's code, and keeps no value from job to job.
"""

from __future__ import annotations

import difflib
import json
import logging
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, Final

import msgspec

from node.api.render import plain
from node.features.trials.messages import (
    Answered,
    Derived,
    Ending,
    Job,
    Ready,
    Refused,
    SampleJob,
    Want,
)
from node.features.trials.questions import Values
from node.framing import read_from_node, write_to_node
from thaiyyal.host.limits import confine
from workflow import codec
from workflow.definition import LoadError
from workflow.node_labels import stand_in
from workflow.packages.described import StepDescribed
from workflow.packages.pins import chosen_for
from workflow.packages.steps import step_type_of, step_types_of
from workflow.trials import sight
from workflow.trials.asked import Asked, TooMuchWork
from workflow.trials.derive import derive
from workflow.trials.drawing import Drawing, object_of, tree_of
from workflow.trials.given import TRIAL
from workflow.trials.marks import drawn_marks
from workflow.trials.runs import Fetched, Run, Wanted
from workflow.trials.samples import read_sample
from workflow.trials.sampling import on_sample

memory_bytes_max: Final = 1024**3
piece_s_max: Final = 0.5
"""Processor time of one expression or step."""
job_s_max: Final = 2.0
"""Of all those of a job."""
_STEPS_AT_ONCE: Final = 200  # results in one question: each has up to 32 KiB in the leader's answer


class _Budget:
    """The processor time of one job. Only what computes is interrupted, never a message."""

    def __init__(self) -> None:
        self._left_s = job_s_max

    @contextmanager
    def bounded(self) -> Iterator[None]:
        if self._left_s <= 0:
            raise TooMuchWork
        began = time.process_time()
        signal.setitimer(signal.ITIMER_PROF, min(piece_s_max, self._left_s))
        try:
            yield
        finally:
            signal.setitimer(signal.ITIMER_PROF, 0)
            self._left_s -= time.process_time() - began


def _interrupt(*_: object) -> None:
    raise TooMuchWork


def _carry_out(job: Job | SampleJob, ask: Callable[[Want], Values]) -> Ending:
    try:
        if isinstance(job, SampleJob):
            return _on_sample(job)
        asked = _asked(job, ask)
        if job.step is not None and job.step not in asked.drawing.steps:
            near = difflib.get_close_matches(job.step, asked.drawing.steps, n=1)
            hint = f"did you mean {near[0]!r}?" if near else "name one by its `id`"
            message = f"the workflow has no step {job.step!r}; {hint}"
            return Refused("request_invalid", f"step: {message}", [("step", message)])
        if job.task in ("look", "expression", "template"):
            return Answered(msgspec.json.encode(_shown(job, asked)) + b"\n")
        trial = derive(asked, job.step, job.task, job.send)  # type: ignore[arg-type]
        definition = json.dumps(trial.definition, separators=(",", ":")).encode()
        id = asked.drawing.field(asked.drawing.tree, "workflow_id")
        return Derived(
            definition,
            codec.encode(trial.inputs),
            trial.places,
            trial.corrects,
            drawn_marks(asked.drawing),
            id if isinstance(id, str) else "",
        )
    except LoadError as error:
        return Refused(error.code, error.text, [(each.path, each.message) for each in error.problems])
    except codec.CodecError as error:
        return Refused("too_large", f"the values of this trial cannot be passed on: {error}")
    except (TooMuchWork, MemoryError, RecursionError):
        return Refused("too_large", "the drawing and its values are too much to be computed with here")


def _on_sample(job: SampleJob) -> Derived:
    own = {name: stand_in(name, effect) for name, effect in job.own.items()}
    for name, schema in job.with_code.items():
        own[name] = replace(
            step_type_of("", name, StepDescribed(schema=schema)), effect=job.own.get(name, "write")
        )
    own |= {name: replace(own[name], effect="write") for name in job.connected}
    sample = read_sample(object_of(job.sample, "sample"))
    trial = on_sample(tree_of(job.workflow), sample, own, {each.pin: each for each in job.packages})
    definition = json.dumps(trial.definition, separators=(",", ":")).encode()
    return Derived(definition, codec.encode(trial.inputs), {}, None)


def _asked(job: Job, ask: Callable[[Want], Values]) -> Asked:
    def fetch(wanted: Wanted) -> Fetched:
        steps = tuple(wanted.steps)
        results: dict[str, Any] = {}
        for at in range(0, len(steps) or 1, _STEPS_AT_ONCE):
            found = ask(
                Want(wanted.execution_id, steps[at : at + _STEPS_AT_ONCE], wanted.inputs, wanted.drawing)
            )
            results |= {name: codec.decode(value) for name, value in found.results.items()}
        inputs = codec.decode(found.inputs) if found.inputs is not None else None
        return Fetched(results, inputs if type(inputs) is dict else {}, _drawn(found.definition or b"{}"))

    return Asked(
        drawing=_drawing(job),
        now=lambda: datetime.now(UTC),
        runs=[Run(run.id, run.types, run.is_whole, fetch) for run in job.runs],
        item=job.item,
        inputs=None if job.inputs is None else object_of(job.inputs, "inputs"),
        bounded=_Budget().bounded,
    )


def _drawing(job: Job) -> Drawing:
    tree = tree_of(job.workflow)
    described = {
        name: step_type_of("", name, StepDescribed(schema=each)) for name, each in job.with_code.items()
    }
    for package in (
        chosen_for(tree, {each.pin: each for each in job.packages}, job.own) if job.packages else ()
    ):
        described |= step_types_of(package)
    return Drawing(tree, job.own, described)


def _drawn(definition: bytes) -> Mapping[str, Any]:
    """Nothing where it cannot be read: then no result stands."""
    try:
        tree = tree_of(definition)
    except LoadError:
        return {}
    trial = tree.get(TRIAL)
    drawn = trial.get("workflow") if isinstance(trial, dict) else None
    return drawn if isinstance(drawn, dict) else tree


def _shown(job: Job, asked: Asked) -> dict[str, Any]:
    assert job.step is not None
    if job.task == "look":
        seen = sight.look(asked, job.step, job.field)
        return {"names": plain(seen.names), "from": seen.sources, "missing": seen.missing, "cut": seen.is_cut}
    try:
        found = sight.evaluate(asked, job.step, job.text, is_template=job.task == "template", field=job.field)
    except sight.NoValue as error:
        return {"error": {"message": error.message, "position": error.position, "missing": error.is_missing}}
    return {"value": plain(found.value), "cut": found.is_cut}


def _ask(want: Want) -> Values:
    write_to_node(want)
    return msgspec.msgpack.decode(read_from_node(), type=Values)


def main() -> None:
    """Its argument is the id of the node's process."""
    confine(parent_pid=int(sys.argv[1]), address_space_bytes_max=memory_bytes_max, open_files_max=64)
    os.nice(5)  # steps of executions, and the node itself, go first
    logging.disable()  # what `log` steps say
    signal.signal(signal.SIGPROF, _interrupt)
    write_to_node(Ready())
    while True:
        write_to_node(_carry_out(msgspec.msgpack.decode(read_from_node(), type=Job | SampleJob), _ask))


if __name__ == "__main__":
    main()
