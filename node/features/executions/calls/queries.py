"""The leader query that lists the calls of a workflow function."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final, Literal

from msgspec import Struct

from node.cluster.rpc.queries import Query
from node.coordinator.state.executions.call_history import NEVER, CallHistory, EventKind
from node.coordinator.state.executions.execution import Execution
from node.schema.json_fields import Count, Doc, OmitIfNone, Timestamp, schema_name
from node.values.fields import BigValue

if TYPE_CHECKING:
    from node.coordinator.coordinator import Coordinator

page_bytes_max: Final = 1024 * 1024
"""A page ends early once its inline values have this size."""

CallStatus = Literal["open", "completed", "failed", "cancelled", "registered"]
_STATUSES: Final[dict[int, CallStatus]] = {
    EventKind.RESULT: "completed",
    EventKind.FAILURE: "failed",
    EventKind.STOPPED: "cancelled",
}


@schema_name("FunctionCall")
class CallView(Struct, frozen=True, array_like=True, kw_only=True):
    """One call of a workflow function. The function's events are counted from 1, separately from the history's."""

    number: Annotated[Count, Doc("Counted from 0. The call's step has the loop path `[number]`.")]
    step: str
    location: Annotated[str, Doc("The source line that made the call, as `file:line`.")]
    status: Annotated[
        CallStatus, Doc("An `open` call has not ended. A `ctx.undo` call is `registered`, and never ends.")
    ]
    started_at: Annotated[Timestamp, Doc("The value of `ctx.now()` when the function made the call.")]
    finished_at: Timestamp | None
    after_event: Annotated[Count, Doc("The number of events that the function had received before the call.")]
    after_call: Annotated[Count | None, Doc("The call whose end was the last of those events.")]
    end_event: Annotated[Count | None, Doc("The event that reports the end of this call to the function.")]
    arguments: Annotated[OmitIfNone[BigValue], Doc("The arguments by name.")] = None
    result: Annotated[OmitIfNone[BigValue], Doc("The result, or the error of a failed call.")] = None


@schema_name("FunctionCallPage")
class CallPage(Struct, frozen=True, array_like=True):
    """A page of calls. `next_after` is null on the last page."""

    calls: list[CallView]
    next_after: int | None


class ListCalls(Query[CallPage], frozen=True):
    """Lists the calls from number `first` on. Their `arguments` are still loop items. Raises `NotFound`."""

    method = "engine.calls"
    allowed_callers = "any node"
    allows_local_read = True
    execution_id: str
    first: int
    limit: int
    values: bool

    async def execute(self, leader: Coordinator) -> CallPage:
        x = await leader.executions.find(self.execution_id)
        if (history := x.calls) is None:
            return CallPage([], None)
        numbers = range(self.first, min(self.first + self.limit, len(history.calls)))
        ends = {event.call: at for at, event in enumerate(history.events, 1) if event.call in numbers}
        views, size = [], 0
        for number in numbers:
            views.append(view := self._view(x, history, number, ends.get(number)))
            size += len(view.arguments or b"") + len(view.result or b"")
            if size >= page_bytes_max:
                break
        following = self.first + len(views)
        return CallPage(views, following - 1 if following < len(history.calls) else None)

    def _view(self, x: Execution, history: CallHistory, number: int, end_event: int | None) -> CallView:
        call = history.calls[number]
        cause = history.events[call.after - 1] if 0 < call.after <= len(history.events) else None
        status: CallStatus = "registered"
        finished_at = result = None
        if end_event is not None:
            end = history.events[end_event - 1]
            status, finished_at = _STATUSES[end.kind], end.at
            result = None if end.kind == EventKind.STOPPED else end.value
        elif call.has_started or (call.repeats != NEVER and number in history.to_reopen):
            status, finished_at = "cancelled" if x.status else "open", x.finished_at or None
        return CallView(
            number=number,
            step=call.step,
            location=call.location,
            status=status,
            started_at=history.started_at if cause is None else cause.at,
            finished_at=finished_at,
            after_event=call.after,
            after_call=None if cause is None or cause.call == NEVER else cause.call,
            end_event=end_event,
            arguments=call.item if self.values else None,
            result=result if self.values else None,
        )
