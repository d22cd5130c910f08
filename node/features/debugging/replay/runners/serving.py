"""The entry point of a replay process: `python -m … STATUS_FD PARENT_PID SOCKET_FD`.

Standard output is left to user code. No user code is imported before network access is removed.
"""

from __future__ import annotations

import gc

if __name__ == "__main__":
    gc.disable()  # Imports create almost no garbage. The end of this file enables the collector again.

import logging
import os
import sys
import traceback
from collections.abc import Mapping
from importlib import import_module
from typing import Final, NoReturn

import msgspec
from msgspec.structs import replace

from node.coordinator.engine import DRAFT_SUFFIX, INLINE_SUFFIX
from node.coordinator.payload_validation import check_payload
from node.coordinator.state.executions.execution import decode_execution
from node.errors import NotRecorded, ThaiyyalError
from node.features import schema
from node.features.debugging.bundles.format.file import unpack_bundle
from node.features.debugging.bundles.format.reader import BundleRecordingReader
from node.features.debugging.replay.change import ReplayChange
from node.features.debugging.replay.replay import replay
from node.features.debugging.replay.runners import isolation, limits
from node.features.debugging.replay.runners.call_tracker import EFFECT, CallTracker
from node.features.debugging.replay.runners.messages import (
    DefinitionCheckRequest,
    DefinitionCheckResult,
    FunctionCallRequest,
    FunctionCallResult,
    ReplayJob,
    ReplayJobResult,
    ReplayRunnerReady,
    ReplayRunnerSetup,
)
from node.features.debugging.replay.verdicts import ReplayDifference, ReplayVerdict, VerdictOutcome
from node.language.loading.loader import read_workflow_id
from node.language.policies.node_labels import placeholder_step_types
from node.language.steps.base import StepType
from node.language.steps.registry import V1_STEP_TYPES
from node.language.versions.fingerprint import parse_definition_json
from node.supervision.framing import node_stream, read_frame, write_to_node
from node.system.startup import finish_lazy_imports
from node.worker.python_steps.user_steps import StepTypesInvalid, load_step_types
from thaiyyal.host.limits import confine

_YOUNG_OBJECTS: Final = 20_000  # allocations between collections; most of a replay is freed sooner


class ReplayRequestHandler:
    """Handles the requests sent to one replay process."""

    def __init__(self, step_types: Mapping[str, StepType], calls: CallTracker) -> None:
        self._step_types = calls.wrap_step_types(step_types)
        self._calls = calls
        self._change = ReplayChange()

    def handle(
        self, request: DefinitionCheckRequest | ReplayJob | FunctionCallRequest
    ) -> DefinitionCheckResult | ReplayJobResult | FunctionCallResult:
        """Handle one request and return its response."""
        self._calls.prints_logs = not isinstance(request, FunctionCallRequest)
        if isinstance(request, DefinitionCheckRequest):
            return self._check(request.workflow)
        if isinstance(request, ReplayJob):
            return self._run_job(request)
        module, _, function = request.function.partition(":")
        self._calls.start_replay()
        return FunctionCallResult(
            getattr(import_module(module), function)(request.argument, self._step_types)
        )

    def _check(self, workflow: bytes) -> DefinitionCheckResult:
        """Check that a definition can run. It may have mistakes, as a stored version may."""
        report = check_payload(workflow, self._step_types)
        if report.plan is None:
            unknown = {
                name: each
                for name, each in placeholder_step_types(parse_definition_json(workflow)).items()
                if name not in V1_STEP_TYPES
            }
            report = check_payload(workflow, {**unknown, **self._step_types})
        if report.plan is None:
            return DefinitionCheckResult(
                "", report.error, tuple((each.path, each.message) for each in report.problems)
            )
        return DefinitionCheckResult(read_workflow_id(workflow))

    def _run_job(self, job: ReplayJob) -> ReplayJobResult:
        """Replay a bundle. This never raises: any failure is reported in the verdict."""
        self._change = self._change if job.change is None else job.change
        self._calls.start_replay()
        known = ReplayVerdict(execution="", workflow_id="", version=None, outcome="not_replayed")
        try:
            bundle = unpack_bundle(job.bundle)
            reader = BundleRecordingReader(bundle)
            record = decode_execution(bundle.sources[bundle.id].record)
            known = replace(
                known, execution=bundle.id, workflow_id=record.workflow_id, version=record.workflow_version
            )
            self._calls.start_replay(known.execution, known.workflow_id, known.version)
            return self._replay(
                job, reader, known.workflow_id.removesuffix(INLINE_SUFFIX).removesuffix(DRAFT_SUFFIX)
            )
        except ThaiyyalError as error:
            outcome: VerdictOutcome = "not_recorded" if isinstance(error, NotRecorded) else "not_replayed"
            return ReplayJobResult(verdict=replace(known, outcome=outcome, why=error.message))
        except MemoryError:
            why = f"it needs more than {limits.memory_bytes_max >> 20} MiB of memory"
        except BaseException as error:  # user code may raise anything, and the message may contain values
            traceback.print_exc()
            place = traceback.extract_tb(error.__traceback__)[-1]
            why = f"it ends with {type(error).__name__} at {place.filename}:{place.lineno}"
        return ReplayJobResult(verdict=replace(known, why=why), is_last=True)

    def _replay(self, job: ReplayJob, reader: BundleRecordingReader, workflow_id: str) -> ReplayJobResult:
        bundle, change = reader.bundle, self._change
        changed = set() if change.workflow is None else {""}
        if change.workflow is not None and job.only_for and workflow_id != job.only_for:
            change = replace(
                change, workflow=None, children={job.only_for: change.workflow, **change.children}
            )
            changed = set()
        if change.children:
            below = {_workflow_of(reader, id) for id in bundle.sources if id != bundle.id}
            changed |= below & self._change.children.keys()
            changed |= {""} if job.only_for and job.only_for in below else set()
        replayed = replay(
            reader, bundle.id, change, step_types=self._step_types, has_placeholders=bundle.has_placeholders
        )
        verdict = self._with_effects(replayed.verdict, reader)
        has_sources = job.with_sources and verdict.outcome not in ("not_recorded", "not_replayed")
        return ReplayJobResult(
            verdict=verdict,
            changed=tuple(sorted(changed)),
            masked=bundle.masked,
            has_placeholders=bundle.has_placeholders,
            encoded_sources=msgspec.msgpack.encode(replayed.sources()) if has_sources else b"",
        )

    def _with_effects(self, verdict: ReplayVerdict, reader: BundleRecordingReader) -> ReplayVerdict:
        """Put the blocked effects first in the verdict, replacing the failures that they caused."""
        denied = dict(self._calls.denied)
        if not denied:
            return verdict
        seqs = {(each.execution, each.step, each.path): each.seq for each in verdict.differences}
        effects = [
            ReplayDifference(
                kind=EFFECT,
                execution=execution,
                workflow_id=_workflow_of(reader, execution),
                step=step,
                path=path,
                text=text,
                seq=seqs.get((execution, step, path)),
            )
            for (execution, step, path), text in denied.items()
        ]
        others = [
            each for each in verdict.differences if (each.execution, each.step, each.path) not in denied
        ]
        return replace(verdict, outcome=EFFECT, differences=(*effects, *others))


def _workflow_of(reader: BundleRecordingReader, id: str) -> str:
    return decode_execution(reader.sources[id].record).workflow_id if id in reader.sources else ""


def main() -> NoReturn:
    """Serve requests until the parent closes the socket or exits."""
    # must come first: a new user namespace clears the parent-death signal
    has_namespace = isolation.leave_network()
    status_descriptor, parent, _ = map(int, sys.argv[1:])
    confine(
        parent_pid=parent,
        address_space_bytes_max=limits.memory_bytes_max,
        open_files_max=limits.open_files_max,
        reserves_addresses=True,
    )
    setup, calls = (
        msgspec.msgpack.decode(_read_request(), type=ReplayRunnerSetup),
        CallTracker(status_descriptor),
    )
    for module in setup.own:
        import_module(module)
    finish_lazy_imports()
    isolation.filter_system_calls(calls.record_effect)
    isolation.deny_effects(calls.deny)
    ready = ReplayRunnerReady("namespace" if has_namespace else "audit_hook")
    logging.getLogger("workflow").setLevel(logging.CRITICAL)  # `log` steps already logged in the original run
    try:
        replayer = ReplayRequestHandler(load_step_types(setup.modules), calls)
    except StepTypesInvalid as error:
        advice = f"; it {calls.denied_outside} at import time: move that into the step that needs it"
        write_to_node(replace(ready, problem=f"{error}{advice if calls.denied_outside else ''}"))
        os._exit(0)
    gc.freeze()
    gc.set_threshold(_YOUNG_OBJECTS)
    write_to_node(ready)
    decode = msgspec.msgpack.Decoder(DefinitionCheckRequest | ReplayJob | FunctionCallRequest).decode
    while True:
        write_to_node(replayer.handle(decode(_read_request())))


def _read_request() -> bytes:
    return read_frame(node_stream()) or os._exit(0)  # do not wait for threads that user code left running


if __name__ == "__main__":
    schema()  # Imports the features before any user code, and outside the first replay's timeout.
    gc.freeze()
    gc.enable()
    main()
