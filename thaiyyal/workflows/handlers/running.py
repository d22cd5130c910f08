"""Runs the update and signal handlers of one function, and collects their replies.

A *message* is an update or a signal for a handler. It waits on the leader until its handler can start, and only then
becomes an event. One that is rejected before its first `await` never does, so its effects on the function are undone.
"""

from __future__ import annotations

import asyncio
import inspect
import itertools
import json
import zlib
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

from thaiyyal.contract.conversion import ConversionError
from thaiyyal.contract.conversion.completion import may_generate
from thaiyyal.step_types import StepFailed
from thaiyyal.workflows.bugs import is_bug
from thaiyyal.workflows.errors import Rejected
from thaiyyal.workflows.event_loop import WorkflowTask
from thaiyyal.workflows.failures import RestartRequested, failure_of, first_member
from thaiyyal.workflows.handlers.conditions import current_handler
from thaiyyal.workflows.handlers.declared import QUERY, SIGNAL, UPDATE, HandlerSite
from thaiyyal.workflows.handlers.side_effects import was_inert
from thaiyyal.workflows.values.stored import stored_copy

if TYPE_CHECKING:
    from thaiyyal.workflows.function_run import FunctionRun

COMPLETED, FAILED, REJECTED, INTERRUPTED = "completed", "failed", "rejected", "interrupted"
reply_bytes_max: Final = 4 * 1024 * 1024
"""The size of the result of a query or an update."""
_MESSAGE_CHARS_MAX: Final = 4000
_COMPARED_FIELDS_MAX: Final = 20


def reply_of(site: HandlerSite, result: Any) -> Any:
    """Return the result of a query or an update as plain data, or raise `StepFailed`."""
    return stored_copy(result, f"the result of {site.kind} {site.name}", reply_bytes_max)


@dataclass(slots=True, eq=False)
class RunningHandler:
    """One run of a handler. `key` is the idempotency key of an update."""

    number: int  # of its message, from 1
    site: HandlerSite
    key: str
    task: WorkflowTask | None = None
    has_waited: bool = False
    is_rejected: bool = False
    has_changed_nothing: bool = True  # Certainly so, if it is rejected.


class Handlers:
    """The handlers that a function has registered, and those that are running."""

    def __init__(self, run: FunctionRun) -> None:
        self._run, self.sites = run, run.sites.handlers
        self.functions: Final[dict[str, Callable[..., Any]]] = {}
        self.running: Final[dict[RunningHandler, None]] = {}
        self.new_replies: list[list[Any]] = []
        self.checksums: Final[dict[str, list[Any]]] = {}
        """The `replies` of a replay for a migration (inspection.py)."""
        self.raised: BaseException | None = None
        """The first exception of a handler that ends the function."""
        self._finished: asyncio.Future[None] | None = None

    def register(self, kind: str, name: str, function: Callable[..., Any]) -> None:
        """Set the function of a handler that deployment has found."""
        if name not in self.sites or self.sites[name].kind != kind:
            text = (
                f"the {kind} handler {name} was not found when the workflow was deployed. Write it as a decorator, in "
                "the workflow function or in a function or class that the workflow names"
            )
            raise StepFailed(text, code="call_unknown", retryable=False)
        self.functions[name] = function

    def can_start(self, name: str) -> bool:
        """Return whether the function can take a message now."""
        site = self.sites.get(name)
        if site is None or site.kind == QUERY or name not in self.functions or not self._run.takes_messages:
            return False
        return site.is_concurrent or all(each.site.is_concurrent for each in self.running)

    @property
    def is_listening(self) -> bool:
        """Whether a message could wake the function."""
        return any(map(self.can_start, self.functions))

    def blocked(self) -> list[str]:
        """Return the names of the messages that have to wait."""
        return [name for name, site in self.sites.items() if site.kind != QUERY and not self.can_start(name)]

    def is_busy(self) -> bool:
        """Return whether a running handler waits for a call."""
        calls = self._run.open.values() if self.running else ()
        return any(call.handler in self.running and call.waiter is not None for call in calls)

    def start(self, number: int, name: str, key: str, payload: Any) -> RunningHandler:
        """Run a handler up to its first `await`. The function must be idle."""
        loop, handler = self._run.loop, RunningHandler(number, self.sites[name], key)
        context, first_number = self._run.context.copy(), next(loop.numbers)
        context.run(current_handler.set, handler)
        self.running[handler] = None
        task = handler.task = loop.create_task(self._handle(handler, payload), context=context)
        task.is_discarded, task.location = True, self.location_of(handler.site)
        loop.run_until_idle(only_first=True)
        handler.has_waited = True
        if handler.is_rejected:  # A replay will not create this task, and sets are ordered by the numbers.
            loop.numbers = itertools.count(first_number)
        return handler

    def location_of(self, site: HandlerSite) -> str:
        """Return the source line of a handler, as `file:line`."""
        return f"{self._run.sites.own.name_of(site.file)}:{site.line}"

    def line_of(self, handler: RunningHandler) -> int:
        """Return the line at which a handler waits, or -1."""
        frame = None if handler.task is None else next(self._run.activity.frames_of(handler.task), None)
        return -1 if frame is None else frame.f_lineno

    def arguments(self, site: HandlerSite, payload: Any) -> list[Any]:
        """Convert a payload to the arguments of its handler. Raises `Rejected`."""
        if not site.parameter and payload is not None and site.kind != SIGNAL:
            raise Rejected(f"{site.kind} {site.name} takes no payload", code="payload_invalid")
        if not site.parameter or (payload is None and site.has_default):
            return []
        try:
            return [
                self._run.generated.load(payload, site.hint, "payload", is_checked=True, source=site.name)[0]
            ]
        except Exception as error:  # A validator can raise anything.
            reason = error if isinstance(error, ConversionError) else repr(error)
            raise Rejected(
                f"{site.kind} {site.name} was not accepted: {reason}", code="payload_invalid"
            ) from None

    async def _handle(self, handler: RunningHandler, payload: Any) -> None:
        site = handler.site
        try:
            handler.has_changed_nothing = not may_generate(site.hint)
            arguments = self.arguments(site, payload)
            handler.has_changed_nothing = False
            result = self.functions[site.name](*arguments)
            result = await result if inspect.iscoroutine(result) else result
            if site.kind == UPDATE:
                self._reply(handler, COMPLETED, reply_of(site, result))
            self._run.bugs.has_effects = True
        except asyncio.CancelledError:
            text = f"update {site.name} was cancelled, or its execution has ended or restarted"
            self._reply(handler, INTERRUPTED, {"code": "update_interrupted", "message": text})
            raise
        except (Exception, BaseExceptionGroup, SystemExit, RestartRequested) as error:
            if not self._handle_error(handler, error):
                self.raised = self.raised or error
                raise
        finally:
            del self.running[handler]
            if not self.running and self._finished is not None and not self._finished.done():
                self._finished.set_result(None)

    def _handle_error(self, handler: RunningHandler, error: BaseException) -> bool:
        """Reply with the exception of a handler. Return False if it must also end the function."""
        site, first = handler.site, first_member(error)
        if isinstance(first, RestartRequested):
            self._reply(handler, COMPLETED, None)
            return False
        if site.kind == SIGNAL and not isinstance(first, Rejected):
            return False
        handler.is_rejected = not handler.has_waited
        if handler.is_rejected and not may_generate(site.hint):
            handler.has_changed_nothing |= was_inert(error, site.file, site.inert_until, site.inert_names)
        if site.kind == SIGNAL:
            self._run.report_log("stderr", f"signal {site.name} was rejected: {first}", {})
            return True
        ends_function = handler.has_waited and is_bug(error)
        self._reply(
            handler, REJECTED if handler.is_rejected else FAILED, self.error_of(error, logs=not ends_function)
        )
        return not ends_function

    def error_of(self, error: BaseException, *, logs: bool = False) -> dict[str, str]:
        """Return the error that the caller of a handler gets."""
        failure, trace = failure_of(error, self._run.sites)
        first = first_member(error)
        if trace and logs and not isinstance(first, TimeoutError):
            self._run.report_log("stderr", trace, {})
        code = "timeout" if isinstance(first, TimeoutError) else failure.code
        kind, message = (
            (Rejected.__name__, first.message) if isinstance(first, Rejected) else ("", failure.message)
        )
        return {"code": str(code)[:100], "message": str(message)[:_MESSAGE_CHARS_MAX], "type": kind}

    def _reply(self, handler: RunningHandler, status: str, value: Any) -> None:
        if handler.site.kind == UPDATE and self._run.is_live:
            self.new_replies.append([handler.key, status, value])
        if handler.site.kind == UPDATE and self._run.history.matched is not None and status == COMPLETED:
            is_record = isinstance(value, dict) and len(value) <= _COMPARED_FIELDS_MAX
            for field, part in value.items() if is_record else [("", value)]:
                checksum = zlib.crc32(json.dumps(part, sort_keys=True, default=str).encode())
                self.checksums[f"{handler.number} {field}"] = [checksum, self.location_of(handler.site)]

    async def finish(self) -> None:
        """Wait until no handler is running."""
        self._finished = self._run.loop.create_future()
        await self._finished

    @property
    def is_finishing(self) -> bool:
        return self._finished is not None and not self._finished.done()

    def interrupt(self, *, spares_readers: bool = False) -> bool:
        """Cancel the running handlers, and return whether there were any.

        With `spares_readers`, a handler continues if the rest of its code can change nothing.
        """
        found = False
        for handler in self.running:
            task = handler.task
            if task is None or task.cancelling() or handler is current_handler.get():
                continue
            if not (spares_readers and self.line_of(handler) >= handler.site.inert_from):
                found |= task.cancel()
        return found

    def stuck_hint(self) -> str:
        """Return the advice for a deadlock in which a handler keeps the others from starting."""
        site = next((each.site for each in self.running if not each.site.is_concurrent), None)
        return (
            ""
            if site is None
            else (
                f"; no other handler can start while {site.name} ({self.location_of(site)}) waits, unless one of "
                "them is declared with concurrent=True"
            )
        )
