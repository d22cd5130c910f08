"""The entry point of a runner process: `python -m node.worker.runner INBOX OUTBOX PAGE FRAME_BYTES_MAX`.

The first three arguments are file descriptors. The runner has several threads, so that no step can block messages from
the node or the results of other tasks:

- The *reader* receives plans, tasks and stop requests from the node. It runs no steps.
- The *main thread* runs CPU tasks one at a time in ticket order, without an event loop.
- The *sender* flushes batched results if the next task takes long.
- The *I/O thread* (node/worker/runtime/io_tasks.py) starts with the first task that awaits something.

The node stops a runner with SIGKILL, without a shutdown message. The runner also exits when the node dies (see
`confine`) or the inbox closes. A sandboxed runner starts unassigned, and waits to learn whose tasks it will run
(`ToSandboxSetup`).
"""

from __future__ import annotations

import gc

from node.feature_levels import EXTENDED_VALUES_LEVEL, LONG_LOOPS_LEVEL

if __name__ == "__main__":
    gc.disable()  # Imports create almost no garbage. The end of this file enables the collector again.

import asyncio
import contextlib
import os
import pkgutil
import queue
import signal
import socket
import sys
import threading
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NoReturn, TypeVar
from weakref import WeakValueDictionary

import msgspec

from node.caller import DEFAULT_TENANT
from node.framing import FrameSplitter, FrameTooLarge
from node.interpreter import keep_path_from_other_pythons
from node.language.codec import use_legacy_encoding
from node.language.messages import SegmentResult, StepError, Usage
from node.language.steps.base import Services, Settings
from node.language.v2 import formats
from node.values.class_keys import DataErased
from node.values.encryption import SALT_BYTES, DecryptionFailed, TenantEncryptor
from node.values.references import full_size
from node.values.runner_payloads import PayloadExchange, PayloadLost, RunnerPayloads
from node.worker.connections.source_tags import SourceTaggingLoop, end_connections, install_source_tags
from node.worker.data_protection.task_access import NO_ACCESS, TaskAccess, may_read_credentials
from node.worker.data_protection.task_transform import TaskTransform
from node.worker.hosts.runner_calls import PackageCalls
from node.worker.http_steps.lazy_client import LazyHttpClient, fetch_http_connection
from node.worker.messages import (
    FromFailed,
    FromPlan,
    FromReady,
    FromResults,
    FromReturned,
    FromStuck,
    RunnerSettings,
    ToCalls,
    ToCancelling,
    ToForget,
    ToKeys,
    ToPlan,
    ToResponse,
    ToReturn,
    ToRunner,
    ToSandboxSetup,
    ToStop,
    ToTasks,
)
from node.worker.python_steps.user_steps import (
    StepTypesInvalid,
    current_attempt,
    fetch_step_secret,
    load_step_types,
)
from node.worker.runtime.access_monitor import MonitoredEventLoop, install_access_monitor
from node.worker.runtime.analytics_client import run_analytics_query
from node.worker.runtime.attempts import (
    AttemptStream,
    RunnerOutbox,
    RunningAttempt,
    capture_logging,
    capture_output,
)
from node.worker.runtime.io_tasks import IoTasks
from node.worker.runtime.segment_executor import DefinitionInvalid, LoadedPlan, ResultLost, SegmentExecutor
from node.worker.runtime.usage import peak_memory_bytes, task_input_size
from node.worker.runtime.zombie_reaper import RunnerZombieReaper
from node.worker.shared_page import CPU_LAST_STARTED, CPU_STARTED_NS, CPU_TICKET, SharedPage
from node.worker.task_errors import error_result, format_step_message, make_task_error, stop_error
from thaiyyal.contract.log_lines import printable
from thaiyyal.host.limits import close_all_but, confine, hand_out_sockets

READ_BYTES: Final = 256 * 1024
RESULT_BATCH_MAX: Final = 32  # maximum number of results in a batch
RESULT_BATCH_S: Final = 0.002  # maximum age of a batch, checked between tasks
RESULTS_LATE_S: Final = 0.01  # If a task runs this long, the sender flushes the batch.
MEMORY_MEASURED_FROM_US: Final = 2000  # A shorter task uses too little memory to be worth measuring.
CHILDREN_FROM_US: Final = 100  # A shorter task cannot have started a process.

_T = TypeVar("_T")
_encode: Final = msgspec.msgpack.Encoder().encode


class RunnerRuntime:
    """Runs the tasks of this process. `_run_cpu_tasks` is the main thread, and `_read` the reader thread."""

    def __init__(
        self,
        settings: RunnerSettings,
        outbox: RunnerOutbox,
        page: SharedPage,
        segments: SegmentExecutor,
        reaper: RunnerZombieReaper,
        packages: PackageCalls,
        transform_type: type[TaskTransform],
    ) -> None:
        self._transform_type = transform_type
        self._packages = packages
        self._settings = settings
        self._reaper = reaper
        self._outbox = outbox
        self._words = page.words
        self._segments = segments
        self._plans: dict[bytes, LoadedPlan] = {}  # owned by the reader thread
        self._encryptors: dict[str, TenantEncryptor] = {}  # by tenant; owned by the reader thread
        self._cpu_queue: queue.SimpleQueue[RunningAttempt] = queue.SimpleQueue()  # only the reader puts
        self._cpu_running: RunningAttempt | None = None
        self._writes: WeakValueDictionary[int, RunningAttempt] = WeakValueDictionary()
        """Write tasks by ticket. The reader thread flags them directly, because a step may block the event loop."""
        self._batch: list[tuple[int, bytes, int]] = []  # unsent results of the main thread
        self._batch_lock = threading.Lock()
        self._has_batch = threading.Event()  # set when a task starts while results are unsent
        self._io = IoTasks(
            words=page.words,
            run_segment=lambda attempt: segments.run(attempt.loaded, attempt.task, attempt.access),
            finished=self._io_finished,
            flush=self._flush_io,
            stuck=lambda ticket: outbox.send(FromStuck(ticket)),
            returned=lambda ticket: outbox.send(FromReturned([ticket])),
            stop_grace_s=settings.stop_grace_s,
            new_event_loop=self._new_io_loop,
        )
        self._io_results: list[tuple[int, bytes, int]] = []  # owned by the io thread
        self._streams: tuple[AttemptStream, ...] = ()

    def _new_io_loop(self) -> asyncio.AbstractEventLoop:
        loop = SourceTaggingLoop() if self._settings.is_sandboxed else MonitoredEventLoop()
        self._reaper.defer_to_loop(loop)
        return loop

    def serve(self, inbox: socket.socket, splitter: FrameSplitter, first: list[bytes]) -> NoReturn:
        """Start the reader and run CPU tasks until the process is ended."""
        self._streams = capture_output(self._outbox, self._settings.log_line_bytes_max)
        threading.Thread(target=self._read, args=(inbox, splitter, first), name="reader", daemon=True).start()
        threading.Thread(target=self._send_late, name="sender", daemon=True).start()
        self._run_cpu_tasks()

    # ---- reader thread

    def _read(self, inbox: socket.socket, splitter: FrameSplitter, bodies: list[bytes]) -> NoReturn:
        decoder = msgspec.msgpack.Decoder(ToRunner)
        try:
            while True:
                for body in bodies:
                    self._receive(decoder.decode(body))
                received = inbox.recv(READ_BYTES)
                if not received:
                    exit_with_children(0)
                bodies = splitter.feed(received)
        except (OSError, msgspec.DecodeError, FrameTooLarge) as error:
            self._outbox.send(FromFailed(f"the node sent a message that the runner cannot read: {error}"))
        except BaseException as error:
            self._outbox.send(FromFailed(f"the reader of the runner failed: {error!r}"))
        exit_with_children(1)

    def _receive(self, message: ToRunner) -> None:
        match message:
            case ToTasks():
                self._accept_tasks(message)
            case ToCalls():
                self._packages.receive(message)
            case ToPlan():
                self._load_plan(message)
            case ToForget():
                self._plans.pop(message.plan_hash, None)
            case ToStop():
                self._stop(message)
            case ToCancelling():
                if (write := self._writes.get(message.ticket)) is not None:
                    write.is_write_cancelled = True
                    write.cancelled = True
            case ToKeys():
                self._encryptors[message.keys.tenant] = message.keys.encryptor(os.urandom(SALT_BYTES))
            case ToResponse():
                self._outbox.broker_client.on_response(message)
            case ToReturn():
                self._outbox.send(FromReturned([attempt.ticket for attempt in self._take_unstarted()]))

    def _load_plan(self, message: ToPlan) -> None:
        try:
            loaded = self._segments.load(message.plan_hash, message.definition, message.packages)
        except DefinitionInvalid as error:
            self._outbox.send(FromPlan(message.plan_hash, [], str(error)))
            return
        self._plans[message.plan_hash] = loaded
        self._outbox.send(FromPlan(message.plan_hash, loaded.kinds))

    def _accept_tasks(self, message: ToTasks) -> None:
        io: list[RunningAttempt] = []
        has_access = bool(
            message.encrypted or message.secrets or message.tenants or message.links or message.classified
        )
        for ticket, wall_s, start_by, task in message.tasks:
            loaded = self._plans[task.plan_hash]
            access = self._access(ticket, message, loaded) if has_access else NO_ACCESS
            if access is NO_ACCESS and (
                (kind := loaded.kinds[task.segment]).python_steps
                or kind.http_client
                or may_read_credentials(task)
            ):
                access = TaskAccess(None, None)  # It records the task's secrets and credentials.
            attempt = RunningAttempt(
                ticket, wall_s, task, loaded, self._outbox, self._settings, access, start_by
            )
            if loaded.plan.segments[task.segment].effect == "write":
                self._writes[ticket] = attempt
            if attempt.kind.is_io:
                attempt.has_egress_policy = ticket in message.with_egress_policy
                if ticket in message.hidden:
                    access.hide_connection(message.hidden[ticket])
                io.append(attempt)
            else:
                self._cpu_queue.put(attempt)
        if io:
            self._io.start(io)

    def _access(self, ticket: int, message: ToTasks, loaded: LoadedPlan) -> TaskAccess:
        encrypted_for = message.encrypted.get(ticket)
        secrets = message.secrets.get(ticket)
        tenant = message.tenants.get(ticket, DEFAULT_TENANT)
        links = message.links.get(ticket)
        keys = message.classified.get(ticket)
        if (
            encrypted_for is None
            and secrets is None
            and links is None
            and keys is None
            and tenant == DEFAULT_TENANT
        ):
            return NO_ACCESS
        encryptor = None if encrypted_for is None else self._encryptors[encrypted_for]
        transform = (
            None if keys is None else self._transform_type(*keys, loaded.plan, loaded.flows, encryptor)
        )
        return TaskAccess(encryptor, secrets, tenant, links, transform)

    def _take_unstarted(self) -> list[RunningAttempt]:
        """Remove and return the queued CPU tasks. The main thread may start some of them concurrently."""
        taken: list[RunningAttempt] = []
        with contextlib.suppress(queue.Empty):
            while True:
                taken.append(self._cpu_queue.get_nowait())
        return taken

    def _stop(self, stop: ToStop) -> None:
        running = self._cpu_running
        if running is not None and running.ticket == stop.ticket:
            running.cancelled = True  # If the step ignores this, the node kills the process.
            self._outbox.broker_client.interrupt_secret_waits(stop)
            return
        for attempt in self._take_unstarted():
            if attempt.ticket == stop.ticket:
                result = protect_failed_result(attempt, error_result(stop_error(attempt.kind, stop)))
                self._outbox.send(FromResults([(attempt.ticket, _encode(result), 0)]))
            else:
                self._cpu_queue.put(attempt)
        self._io.request_stop(stop)
        self._outbox.broker_client.interrupt_secret_waits(stop)

    # ---- main thread

    def _run_cpu_tasks(self) -> NoReturn:
        batch_since = 0.0
        while True:
            if not self._batch:
                attempt = self._cpu_queue.get()
                batch_since = time.monotonic()
            else:
                try:
                    attempt = self._cpu_queue.get_nowait()
                except queue.Empty:
                    self._send_batch()
                    continue
                if not self._has_batch.is_set():
                    self._has_batch.set()
            if attempt.is_late:
                self._outbox.send(FromReturned([attempt.ticket]))
                continue
            result = self._run_cpu_task(attempt)
            with self._batch_lock:
                self._batch.append(result)
            if len(self._batch) >= RESULT_BATCH_MAX or time.monotonic() - batch_since > RESULT_BATCH_S:
                self._send_batch()

    def _send_batch(self) -> None:
        with self._batch_lock:
            batch, self._batch = self._batch, []
        if batch:
            self._outbox.send(FromResults(batch))

    def _send_late(self) -> NoReturn:
        """Flush delayed results. This is the sender thread, which wakes at most once per batch."""
        while True:
            self._has_batch.wait()
            time.sleep(RESULTS_LATE_S)
            self._has_batch.clear()
            self._send_batch()

    def _run_cpu_task(self, attempt: RunningAttempt) -> tuple[int, bytes, int]:
        words = self._words
        self._cpu_running = attempt
        current_attempt.set(attempt)
        use_legacy_encoding.set(attempt.task.level < EXTENDED_VALUES_LEVEL)
        cpu_before = time.thread_time_ns()
        started_ns = time.monotonic_ns()
        words[CPU_STARTED_NS] = started_ns
        words[CPU_LAST_STARTED] = attempt.ticket
        words[CPU_TICKET] = attempt.ticket
        try:
            outcome: SegmentResult | BaseException = self._segments.run_now(
                attempt.loaded, attempt.task, attempt.access
            )
        except BaseException as error:  # a step's SystemExit too: the runner goes on
            outcome = error
        self._cpu_running = None
        wall_us = (time.monotonic_ns() - started_ns) // 1000
        cpu_us = (time.thread_time_ns() - cpu_before) // 1000
        line = self._report(attempt, outcome, wall_us, cpu_us)
        # Clear this last, so that a result that crashes the runner is also blamed on its task.
        words[CPU_TICKET] = 0
        return line

    # ---- io thread

    def _io_finished(
        self, attempt: RunningAttempt, outcome: SegmentResult | BaseException, wall_us: int, cpu_us: int
    ) -> None:
        if attempt.is_deferred and _may_restart(attempt, outcome):
            # It is reassigned once the node has the secret.
            self._outbox.send(FromReturned([attempt.ticket]))
            return
        self._io_results.append(self._report(attempt, outcome, wall_us, cpu_us))

    def _flush_io(self) -> None:
        results, self._io_results = self._io_results, []
        self._outbox.send(FromResults(results))

    # ---- main thread and io thread

    def _report(
        self, attempt: RunningAttempt, outcome: SegmentResult | BaseException, wall_us: int, cpu_us: int
    ) -> tuple[int, bytes, int]:
        """Clean up after an attempt, and return its entry for `FromResults`."""
        attempt.is_over = True
        if attempt.sockets:
            end_connections(attempt)
        for stream in self._streams:
            stream.end_line()
        # The code of a package runs in its host, so it neither starts processes nor uses memory here.
        own_us = 0 if attempt.kind.hosted is not None and attempt.kind.steps_total == 1 else wall_us
        if own_us > CHILDREN_FROM_US:
            self._reaper.check()
        if not isinstance(outcome, SegmentResult):
            outcome = protect_failed_result(attempt, failed_result(attempt, outcome))
        elif attempt.interrupted is not None and outcome.error is not None:
            outcome = protect_failed_result(
                attempt, error_result(stop_error(attempt.kind, attempt.interrupted))
            )
        error = outcome.error
        if error is not None:
            attempt.report_merged_heartbeat()
            error = _sanitize_error(error)
        usage = Usage(
            wall_us,
            cpu_us,
            peak_memory_bytes() if own_us > MEMORY_MEASURED_FROM_US else 0,
            task_input_size(attempt.task),
            full_size(outcome.outputs.values()),
            attempt.calls,
            # Copied, because a step's thread may still run.
            tuple(attempt.meters.copy().items()) if attempt.meters else (),
            (),
            "" if outcome.usage is None or attempt.access.is_encrypted else outcome.usage.input_hash,
        )
        outcome = msgspec.structs.replace(outcome, error=error, usage=usage)
        encoded = _encode(outcome)
        limit = self._settings.result_bytes_max
        if outcome.spawn is not None and attempt.task.level >= LONG_LOOPS_LEVEL:
            limit = self._settings.loop_bytes_max
        if len(encoded) > limit:
            encoded = _encode(self._too_large(attempt, outcome, len(encoded), limit))
        return attempt.ticket, encoded, wall_us

    def _too_large(
        self, attempt: RunningAttempt, result: SegmentResult, size: int, limit: int
    ) -> SegmentResult:
        step_id, step_type = attempt.kind.step_id, attempt.kind.step_type
        if result.outputs:
            steps = attempt.loaded.plan.steps
            largest = max(result.outputs, key=lambda index: len(result.outputs[index]))
            step_id, step_type = steps[largest].id, steps[largest].type
        message = f"step type {step_type}: the result is too large: {size} bytes (limit: {limit})"
        if result.spawn is not None:
            count, step_id = len(result.spawn.items), attempt.loaded.plan.steps[result.spawn.step].id
            message = (
                f"the loop has {count} items, which take {size} bytes (limit: {limit}), so only about "
                f"{count * limit // size} of them fit; split them across sub_workflow steps"
            )
        text = format_step_message(attempt.kind.level, step_id, message)
        error = StepError("output_too_large", text, step_id, retryable=False)
        classified = result.marked and msgspec.structs.replace(result.marked, items=[], successor=None)
        return msgspec.structs.replace(error_result(error), usage=result.usage, marked=classified)


def _is_write_cancelled() -> bool:
    attempt = current_attempt.get()
    return isinstance(attempt, RunningAttempt) and attempt.is_write_cancelled


def _may_restart(attempt: RunningAttempt, outcome: SegmentResult | BaseException) -> bool:
    """Return whether the attempt failed, and certainly did so before its write.

    A step may have handled the missing secret and continued.
    """
    if not isinstance(outcome, SegmentResult) or outcome.error is None:
        return False
    is_write = attempt.loaded.plan.segments[attempt.task.segment].effect == "write"
    return not is_write or outcome.error.node not in (None, attempt.kind.step_id)


def protect_failed_result(attempt: RunningAttempt, result: SegmentResult) -> SegmentResult:
    """Redact and encrypt a failure from outside the steps, whose message may still contain their data."""
    assert result.error is not None, "a task that failed from outside"
    policy = attempt.loaded.plan.segments[attempt.task.segment].policy
    error = attempt.access.protect_error(_sanitize_error(result.error), policy)
    transform = attempt.access.transform
    return msgspec.structs.replace(
        result, error=error, marked=transform and transform.classification_update()
    )


def failed_result(attempt: RunningAttempt, error: BaseException) -> SegmentResult:
    """Return the result for a segment that raised an exception instead of reporting an error."""
    if attempt.stop is not None:
        return error_result(stop_error(attempt.kind, attempt.stop))
    if isinstance(error, ResultLost):
        cause = failed_result(attempt, error.cause).error
        assert cause is not None
        return error_result(msgspec.structs.replace(cause, in_doubt=True))
    code, message = "internal", f"the runner failed: {type(error).__name__}: {error}"
    if isinstance(error, DataErased):
        erased = make_task_error(attempt.kind, "erased", str(error))
        return error_result(msgspec.structs.replace(erased, retryable=False))
    if isinstance(error, DecryptionFailed):
        return error_result(make_task_error(attempt.kind, "seal_broken", str(error)))
    if isinstance(error, PayloadLost):
        return error_result(make_task_error(attempt.kind, "payload_lost", str(error)))
    if isinstance(error, MemoryError):
        code, message = "out_of_memory", "the step ran out of memory"
    return error_result(make_task_error(attempt.kind, code, message, type=type(error).__name__))


def _sanitize_error(error: StepError) -> StepError:
    """Make an error safe to encode. Steps can raise errors with invalid Unicode or non-string fields."""
    code, message, kind = (printable(str(text)) for text in (error.code, error.message, error.type))
    return StepError(
        code, message, error.node, bool(error.retryable), kind, printable(error.item), in_doubt=error.in_doubt
    )


def exit_with_children(status: int) -> NoReturn:
    """Exit, and kill the processes that steps started. A runner leads its own process group."""
    if os.getpgrp() == os.getpid():
        os.killpg(0, signal.SIGKILL)
    os._exit(status)


def main() -> None:
    """Take the settings from the inbox, confine this process, load the user's modules, serve."""
    inbox, outbox_socket = (socket.socket(fileno=int(number)) for number in sys.argv[1:3])
    page_descriptor = int(sys.argv[3])
    splitter = FrameSplitter(int(sys.argv[4]))
    settings, further = receive_first(inbox, splitter, RunnerSettings)
    # Import it before `confine`, because another user may have no permission to read this installation.
    transform_type = (
        pkgutil.resolve_name(settings.task_transform) if settings.task_transform else TaskTransform
    )
    if settings.is_sandboxed:
        from node.worker.sandbox import payload_client

        close_all_but({inbox.fileno(), outbox_socket.fileno(), page_descriptor, settings.handoff_fd})
    page = SharedPage(page_descriptor)
    os.close(page_descriptor)
    outbox = RunnerOutbox(outbox_socket)
    payload_dir = settings.payload_dir
    if settings.user is not None:
        formats.preload()  # The other user may have no permission to read this installation.
    try:
        if settings.user is not None and payload_dir:
            # The path leads through the node's directory, which the other user cannot enter.
            payload_dir = f"/proc/self/fd/{os.open(payload_dir, os.O_PATH | os.O_DIRECTORY)}"
        confine(
            parent_pid=settings.parent_pid,
            address_space_bytes_max=settings.address_space_bytes_max,
            open_files_max=settings.open_files_max,
            user=None if settings.user is None else settings.user.credentials,
        )
        sys.path[:] = settings.import_path
        keep_path_from_other_pythons(settings.import_path)
        language = Settings(
            **{**settings.language, "allowed_domains": tuple(settings.language["allowed_domains"])}
        )
        capture_logging()
        install_access_monitor(is_sandboxed=settings.is_sandboxed)
        reaper = RunnerZombieReaper()
        reaper.track_subprocesses()
        step_types = load_step_types(settings.load)
    except (OSError, StepTypesInvalid) as error:
        outbox.send(FromFailed(str(error)))
        sys.exit(1)
    gc.collect()
    gc.freeze()
    outbox.send(FromReady(sorted(step_types)))
    payloads: PayloadExchange | None = RunnerPayloads(Path(payload_dir)) if payload_dir else None
    if settings.is_sandboxed:  # The runner is unassigned until this point.
        setup, further = receive_first(inbox, splitter, ToSandboxSetup)
        settings = msgspec.structs.replace(settings, http_clients=setup.http_clients)
        payloads = payload_client.SandboxPayloadClient(outbox)
        hand_out_sockets(settings.handoff_fd, setup.ports)
        install_source_tags(setup.ports)
    packages = PackageCalls(outbox)
    services = Services(
        settings=language,
        now=lambda: datetime.now(UTC),
        http=LazyHttpClient(settings.proxies, is_sandboxed=settings.is_sandboxed),
        step_types=step_types,
        http_clients=settings.http_clients,
        secrets={},  # Each task brings its own.
        ask_secret=fetch_step_secret,
        ask_client=fetch_http_connection,
        call_package=packages,
        ask_tables=run_analytics_query,
        digests_inputs=True,
        is_write_cancelled=_is_write_cancelled,
    )
    runner = RunnerRuntime(
        settings, outbox, page, SegmentExecutor(services, payloads), reaper, packages, transform_type
    )
    runner.serve(inbox, splitter, further)


def receive_first(inbox: socket.socket, splitter: FrameSplitter, kind: type[_T]) -> tuple[_T, list[bytes]]:
    """Return an initial, untagged message and the frames read with it. Exit if the node is gone."""
    while True:
        received = inbox.recv(READ_BYTES)
        if not received:
            sys.exit(1)
        bodies = splitter.feed(received)
        if bodies:
            return msgspec.msgpack.decode(bodies[0], type=kind), bodies[1:]


if __name__ == "__main__":
    gc.freeze()
    gc.enable()
    main()
