"""Reads executions from the live state, then from those that have just ended, and then from history.db."""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from contextvars import ContextVar
from itertools import batched
from typing import Final, cast

from msgspec.structs import replace

from node.authorization.caller import RECOVERY, acting_as, current_caller
from node.authorization.permissions import Permission
from node.authorization.tenants import visible_tenant
from node.coordinator.clock import ClusterClock
from node.coordinator.engine import TERMINAL, ExecutionEvent, ExecutionSummary, ExecutionView, StepView
from node.coordinator.leader.chunked_scan import scan_in_chunks, scan_lazily
from node.coordinator.leader.command_log import CommandLog
from node.coordinator.leader.leadership import Leadership
from node.coordinator.leader.pending_call import PendingCall
from node.coordinator.leader.reads.eta_source import FETCH_AGE_MIN_S
from node.coordinator.leader.reads.history_transfer import HistoryTransfer
from node.coordinator.leader.reads.result_waiters import ResultWaiters
from node.coordinator.leader.reads.views import (
    IsRunning,
    LatestHeartbeat,
    StepReader,
    nobody_runs,
    status_of,
    summary_from_history,
    summary_of,
    view_of,
)
from node.coordinator.leader.scheduling.scheduler import Scheduler
from node.coordinator.leader.security.authorizer import Authorizer
from node.coordinator.loop_share import let_others_run
from node.coordinator.replica import Replica
from node.coordinator.settings import Settings
from node.coordinator.state.effects import StartAccepted
from node.coordinator.state.executions.execution import AttemptKey, Execution
from node.coordinator.state.executions.journal import JournalExpander
from node.coordinator.state.executions.outline import ExecutionOutline
from node.coordinator.state.executions.path_meter import PathMeter
from node.coordinator.state.executions.sleep import BUSINESS_KEY_TAG, SleepGroup, tag_hash
from node.coordinator.state.executions.sliced_decoding import Slices, decode_in_slices
from node.coordinator.state.state import decode_control
from node.coordinator.state.store.history import SEARCHED_ROWS_MAX, HistoryFilter
from node.coordinator.state.store.history_copy import decode_record
from node.coordinator.state.store.stores import Stores
from node.coordinator.state.store.text_search import folded, has_text
from node.errors import NotFound, OutcomeUnknown, RequestInvalid, ThaiyyalError
from node.language.messages import ControlPlan
from node.schema.pages import Page

_CURSOR: Final = re.compile(r"([0-9]{1,18})(?:\.([0-9]{1,18})\.(.{0,200}))?")
_NO_NUMBER: Final = 1 << 62
_EVENTS_AT_ONCE: Final = 2000  # History events expanded per event loop iteration.
_STEPS_AT_ONCE: Final = 500  # Journal entries or steps per event loop iteration, in about 2 ms.

running_per_leader: Final[ContextVar[IsRunning | None]] = ContextVar("thaiyyal_said_to_run", default=None)
"""The attempts that are at workers according to the leader. It is set for reads on a follower."""


class ExecutionReader:
    """Reads this replica's executions, and checks that the caller may see them."""

    def __init__(
        self,
        *,
        replica: Replica,
        stores: Stores,
        settings: Settings,
        cluster_clock: ClusterClock,
        leadership: Leadership,
        scheduler: Scheduler,
        commands: CommandLog,
        authorizer: Authorizer,
        waiters: ResultWaiters,
        history_transfer: HistoryTransfer,
        expected_end: Callable[[Execution], tuple[float, float] | None],
        heartbeats: LatestHeartbeat,
    ) -> None:
        self._replica = replica
        self.meters = replica.schema.extensions[PathMeter]
        self._stores = stores
        self._settings = settings
        self._cluster_clock = cluster_clock
        self._leadership = leadership
        self._scheduler = scheduler
        self._commands = commands
        self._authorizer = authorizer
        self._waiters = waiters
        self._history_transfer = history_transfer
        self._expected_end = expected_end
        self._heartbeats = heartbeats
        self._loop = asyncio.get_running_loop()

    def is_running(self, key: AttemptKey) -> bool:
        """Return whether the attempt is at a worker, as far as this node knows."""
        if self._replica.state.handed.has(key):
            return True
        if self._leadership.is_leading:
            return self._scheduler.assignments.is_running(key)
        is_running = running_per_leader.get()
        return is_running is not None and is_running(key)

    def view(self, x: Execution, *, steps: bool = False) -> ExecutionView:
        """Return the view of an execution that is live, or has ended and is still in memory."""
        plan = self._plan_of(x)
        if x.status:
            return view_of(x, plan, nobody_runs, steps=steps, meters=self.meters)
        return view_of(x, plan, self.is_running, steps=steps, meters=self.meters, heartbeats=self._heartbeats)

    def _plan_of(self, x: Execution) -> ControlPlan:
        definition = self._replica.state.definitions.get(x.plan)
        if definition is not None:
            return definition.plan
        ended = self._stores.ended_in_memory(x.id)
        if ended is None:  # A snapshot has removed the execution and its definition.
            raise OutcomeUnknown(f"this node has just loaded a snapshot; request execution {x.id} again")
        return ended.definition.plan

    async def view_with_steps(self, x: Execution, plan: ControlPlan) -> ExecutionView:
        """Return a view with steps, as of one moment. Other tasks run while a long history is read."""
        reader = StepReader(x, plan)
        for end in range(_STEPS_AT_ONCE, len(x.journal), _STEPS_AT_ONCE):
            await let_others_run()
            reader.read_until(end)
        if reader.is_outdated:
            plan = plan if plan.hash == x.plan else self._plan_of(x)
            reader = StepReader(x, plan)
        is_running, heartbeats = (nobody_runs, None) if x.status else (self.is_running, self._heartbeats)
        unread = reader.views(is_running, heartbeats)
        view = view_of(x, plan, is_running, meters=self.meters, usage=reader.usage())
        steps: list[StepView] = []
        if len(x.journal) > _STEPS_AT_ONCE:
            await let_others_run()
        for batch in batched(unread, _STEPS_AT_ONCE, strict=False):
            steps += batch
            if len(steps) >= _STEPS_AT_ONCE:
                await let_others_run()
        return replace(view, steps=steps)

    def live(self, execution_id: str) -> Execution | None:
        """Return the execution, or None if it is not live. Raises NotFound if it belongs to another tenant."""
        x = self._replica.state.executions.get(execution_id)
        if x is not None:
            self._check_access(x)
        return x

    async def load(self, execution_id: str) -> Execution | None:
        """Return the same as `live`, and let other tasks run while the long history of a sleeping one is decoded.

        It is not decoded again while the caller refers to it.
        """
        executions, _loaded = self._replica.state.executions, None
        if execution_id not in executions.awake:
            _loaded = await _run_slices(executions.sleeping.get_in_slices(execution_id))
        return self.live(execution_id)

    def _check_access(self, x: Execution) -> None:
        """Raise NotFound if the execution is hidden from the caller, or Forbidden if the action is not allowed."""
        caller = current_caller()
        if caller is None:
            return
        if caller.tenant != x.tenant:
            raise _not_found(x.id)
        if not caller.permission:  # The tenant has no access rules.
            return
        try:
            self._authorizer.check_workflow(x.workflow_id)
        except NotFound:
            raise _not_found(x.id) from None

    def _recheck_access(self, x: Execution) -> None:
        """Authorize a stream again, because rules and roles may have changed or been added since it started."""
        caller = current_caller()
        if (
            caller is not None
            and caller.method != RECOVERY
            and self._authorizer.has_rules_or_grants(caller.tenant)
        ):
            caller = replace(caller, permission=Permission.READ.value)
        with acting_as(caller):
            self._check_access(x)

    async def view_by_id(self, execution_id: str) -> ExecutionView:
        """Return this replica's view of a live or ended execution."""
        x = self.live(execution_id)
        return self.view(x) if x is not None else await self.ended_view(execution_id)

    async def find(self, execution_id: str) -> Execution:
        """Return a live or ended execution."""
        return (await self.live_or_ended(execution_id))[0]

    async def ended_view(self, execution_id: str, *, steps: bool = False) -> ExecutionView:
        """Return the view of an ended execution. Raises NotFound."""
        x, plan = await self.ended(execution_id)
        return (
            await self.view_with_steps(x, plan)
            if steps
            else view_of(x, plan, nobody_runs, meters=self.meters)
        )

    async def ended(self, execution_id: str) -> tuple[Execution, ControlPlan]:
        """Return an ended execution and its plan. Raises NotFound."""
        ended = self._stores.ended_in_memory(execution_id)
        if ended is not None:
            self._check_access(ended.execution)
            return ended.execution, ended.definition.plan
        record = await self._stores.read_history(lambda history: history.record(execution_id))
        if (
            record is None
            and not self._stores.is_complete
            and self._history_transfer.fetch_record is not None
        ):
            found = await self._history_transfer.fetch_record(execution_id)
            record = decode_record(found) if found else None
        return await self._from_record(execution_id, record)

    async def _from_record(
        self, execution_id: str, record: tuple[bytes, bytes] | None
    ) -> tuple[Execution, ControlPlan]:
        x = await _run_slices(decode_in_slices(record[0])) if record is not None else None
        if record is None or x is None:
            raise _not_found(execution_id)
        self._check_access(x)
        return x, decode_control(record[1])

    async def get(
        self,
        execution_id: str,
        *,
        steps: bool = False,
        wait_s: float = 0.0,
        stale: bool = False,
        expects: bool = True,
    ) -> ExecutionView:
        """Return an execution's view. See `Engine`.

        With `stale`, this replica responds without contacting the leader. With `expects`, the view includes an ETA,
        unless the caller waits for the end or the execution has only just started.
        """
        await self._commands.read_barrier(stale=stale)
        x = await self.load(execution_id)
        if x is None:
            return await self.ended_view(execution_id, steps=steps)
        if wait_s > 0:
            self._replica.state.tenant_homes.check_tenant(x.tenant)
            call = PendingCall(1, self._loop, waits=True, watch=self._waiters.watch)
            call.answer(0, StartAccepted(execution_id, x))
            await self._waiters.wait(call, wait_s)
            if isinstance(call.results[0], ThaiyyalError):
                raise call.results[0]
            if x.status not in TERMINAL:
                # The wait timed out, a snapshot replaced the state, or the tenant has left.
                self._replica.state.tenant_homes.check_tenant(x.tenant)
                live = self.live(execution_id)
                if live is None:
                    return await self.ended_view(execution_id, steps=steps)
                x = live
        found = await self.view_with_steps(x, self._plan_of(x)) if steps else self.view(x)
        if (
            not expects
            or wait_s > 0
            or x.status
            or x.plan
            not in self._replica.state.definitions  # A snapshot was loaded while the steps were read.
            or self._cluster_clock.now() - x.created_at < FETCH_AGE_MIN_S
        ):
            return found
        end = self._expected_end(x)
        return found if end is None else replace(found, expected_end=end)

    async def get_many(self, requests: Sequence[tuple[str, bool]]) -> list[ExecutionView | ThaiyyalError]:
        """Return this replica's view or an error for each (id, include steps), with a single read of history.db."""

        try:
            self._commands.check_caller()
        except ThaiyyalError as error:
            return [error] * len(requests)

        def is_in_memory(id: str) -> bool:
            return id in self._replica.state.executions or self._stores.ended_in_memory(id) is not None

        ids = [id for id, _ in requests if not is_in_memory(id)]
        records = {}
        if ids:
            records = await self._stores.read_history(lambda history: {id: history.record(id) for id in ids})
        views: list[ExecutionView | ThaiyyalError] = []
        for id, steps in requests:
            try:
                if records.get(id) is None or is_in_memory(id):
                    views.append(await self.get(id, steps=steps, stale=True))
                else:
                    views.append(
                        view_of(
                            *await self._from_record(id, records[id]),
                            nobody_runs,
                            steps=steps,
                            meters=self.meters,
                        )
                    )
            except ThaiyyalError as error:
                views.append(error)
        return views

    async def page(
        self,
        *,
        status: str | None = None,
        workflow: str | None = None,
        tag: tuple[str, str] | None = None,
        text: str | None = None,
        since: float | None = None,
        until: float | None = None,
        limit: int = 50,
        cursor: str | None = None,
        business_keys: Sequence[str] = (),
    ) -> Page[ExecutionSummary]:
        """Return a page of executions, newest first.

        The cursor is an acceptance number, and the next page starts below it. While this node's history is incomplete,
        some ended executions may be missing.
        """
        limit = max(1, min(limit, self._settings.list_limit_max))
        below, last_id = await self._read_cursor(cursor)
        criteria = HistoryFilter(
            status,
            workflow,
            tag,
            text,
            since,
            until,
            visible_tenant(),
            self._authorizer.visibility_filter(),
            business_keys,
        )
        items, next_below = await self.search(criteria, below=below, limit=limit)
        return Page(items=items, cursor=self._cursor(next_below, items[-1].id if items else last_id))

    async def search(
        self, criteria: HistoryFilter, *, below: int, limit: int
    ) -> tuple[list[ExecutionSummary], int]:
        """Return the newest matches below a number, and the number below which to continue, or 0 at the end.

        Only the criteria restrict access.
        """
        status = criteria.status
        found: dict[int, ExecutionSummary] = {}
        scanned_down_to = 0
        if status not in TERMINAL:
            found, scanned_down_to = await self._scan_live(criteria, below=below, limit=limit)
        # Read these second, so that an execution that ended during the live scan replaces its outdated summary.
        found |= await self._scan_ended(criteria, below=below, limit=limit)
        full = False
        if status is None or status in TERMINAL:
            rows, searched_down_to = await self._stores.read_history(
                lambda history: history.search(criteria, below=below, limit=limit + 1)
            )
            full, scanned_down_to = len(rows) > limit, max(scanned_down_to, searched_down_to)
            for row in rows:
                if row[1] not in self._replica.state.executions:  # Otherwise it was retried.
                    found[row[0]] = summary_from_history(row)  # More recent, if it has just ended.
        ids: set[str] = set()
        numbers = []
        for number in sorted(found, reverse=True):  # A retried execution is listed under its newest number.
            if number >= scanned_down_to and found[number].id not in ids:
                ids.add(found[number].id)
                numbers.append(number)
        more = len(numbers) > limit or full
        numbers = numbers[:limit]
        next_below = numbers[-1] if more and numbers else scanned_down_to
        return [found[number] for number in numbers], next_below

    def _stay(self) -> int | None:
        """Return the epoch in which the caller's tenant arrived, or None in a cluster without partitions."""
        caller = current_caller()
        if caller is None or caller.epoch < 0:
            return None
        home = self._replica.state.tenant_homes.get(caller.tenant)
        return 0 if home is None else home.arrived_in

    def _cursor(self, below: int, last_id: str) -> str | None:
        """Return the cursor of a page. A move renumbers executions, so it also names the last one returned."""
        if not below:
            return None
        return str(below) if (stay := self._stay()) is None else f"{below}.{stay}.{last_id}"

    async def _read_cursor(self, cursor: str | None) -> tuple[int, str]:
        """Return the number below which the page starts, and the ID of the last execution that was returned."""
        if cursor is None:
            return _NO_NUMBER, ""
        parts = _CURSOR.fullmatch(cursor)
        if parts is None:
            raise RequestInvalid(f"{cursor!r} is not a valid cursor for this list", status=400)
        if int(parts[2] or 0) == (self._stay() or 0):
            return int(parts[1]), parts[3] or ""
        if parts[3] == "":
            return _NO_NUMBER, ""
        with suppress(NotFound):
            return (await self.find(parts[3] or "")).number, parts[3]
        raise RequestInvalid(
            "the tenant has moved since this cursor was made; list from the start", status=400
        )

    async def _scan_live(
        self, criteria: HistoryFilter, *, below: int, limit: int
    ) -> tuple[dict[int, ExecutionSummary], int]:
        """Return the newest `limit` + 1 live matches by number, and the number at which the scan gave up, or 0."""
        state, tenant = self._replica.state, criteria.tenant

        def may_match(group: SleepGroup) -> bool:
            has_step = criteria.step_type is None or (
                group.plan in state.definitions
                and criteria.step_type in state.definitions[group.plan].plan.step_types
            )
            return has_step and _has_workflow(group, criteria) and criteria.status in (None, group.status)

        tags = [(BUSINESS_KEY_TAG, key) for key in criteria.business_keys] or filter(None, [criteria.tag])
        hashes = [
            tag_hash(each, *tag) for tag in tags for each in (state.tenants if tenant is None else [tenant])
        ]

        def summarize(x: Execution) -> ExecutionSummary:
            return summary_of(x, state.definitions[x.plan].plan, self.is_running)

        executions = state.executions.select_for_list(may_match, summarize, tags=hashes, below=below)
        found: dict[int, ExecutionSummary] = {}
        sleeping = state.executions.sleeping
        rows_read, large_rows = 0, sleeping.large_rows_outlined
        async for x in scan_lazily(executions):
            if self._matches(x, state.definitions[x.plan].plan, criteria):
                found[x.number] = x.summary if isinstance(x, ExecutionOutline) else summarize(x)
            if len(found) > limit:
                break
            rows_read += x.id not in state.executions.awake
            if rows_read >= SEARCHED_ROWS_MAX:
                is_too_old = criteria.since is not None and x.created_at < criteria.since
                return found, 0 if is_too_old else x.number
            if large_rows != sleeping.large_rows_outlined:
                await asyncio.sleep(0)
                large_rows = sleeping.large_rows_outlined
        return found, 0

    async def _scan_ended(
        self, criteria: HistoryFilter, *, below: int, limit: int
    ) -> dict[int, ExecutionSummary]:
        """Return the newest `limit` + 1 matches among the ended executions that are still in memory, by number."""
        found: dict[int, ExecutionSummary] = {}
        in_order = sorted(self._stores.all_ended_in_memory(), key=lambda ended: -ended.execution.number)
        async for ended in scan_in_chunks(in_order):
            if (x := ended.execution).number < below and self._matches(x, ended.definition.plan, criteria):
                found[x.number] = summary_of(x, ended.definition.plan, nobody_runs)
            if len(found) > limit:
                break
        return found

    def _matches(self, x: Execution | ExecutionOutline, plan: ControlPlan, criteria: HistoryFilter) -> bool:
        if not _has_workflow(x, criteria):
            return False
        if criteria.step_type is not None and criteria.step_type not in plan.step_types:
            return False
        if criteria.tag is not None and x.tags.get(criteria.tag[0]) != criteria.tag[1]:
            return False
        if criteria.business_keys and x.business_key not in criteria.business_keys:
            return False
        if criteria.since is not None and x.created_at < criteria.since:
            return False
        if criteria.until is not None and x.created_at >= criteria.until:
            return False
        if criteria.text is not None:
            error = x.error.message if x.error is not None else ""
            if not has_text(folded(criteria.text), x.tags, x.id, x.workflow_id, x.business_key, error):
                return False
        if criteria.status is None:
            return True
        status = x.summary.status if isinstance(x, ExecutionOutline) else status_of(x, self.is_running)
        return status == criteria.status

    async def history(self, execution_id: str, *, after: int = 0, limit: int = 1000) -> list[ExecutionEvent]:
        """Return the events with `seq > after`. Raises NotFound."""
        x, plan = await self.live_or_ended(execution_id)
        events: list[ExecutionEvent] = []
        expansion, journal = JournalExpander(plan), list(x.journal)
        for _ in expansion.skip(journal, after, _EVENTS_AT_ONCE):
            await asyncio.sleep(0)
        for event in expansion.feed(journal):
            if event.seq % _EVENTS_AT_ONCE == 0:
                await asyncio.sleep(0)  # Blocking on a long history could cost the leadership.
            if event.seq > after:
                events.append(event)
                if len(events) >= limit:
                    break
        return events

    async def live_or_ended(self, execution_id: str) -> tuple[Execution, ControlPlan]:
        """Return a live or ended execution and its plan. Raises NotFound."""
        x = await self.load(execution_id)
        if x is not None:
            return x, self._replica.state.definitions[x.plan].plan
        return await self.ended(execution_id)

    async def events(
        self, execution_id: str, *, after: int = 0, stale: bool = False
    ) -> AsyncIterator[ExecutionEvent]:
        """Stream an execution's events (see `Engine`). With `stale`, this replica does not contact the leader first."""
        await self._commands.read_barrier(stale=stale)
        x, plan = await self.live_or_ended(execution_id)
        expansion = JournalExpander(plan)
        restores = self._waiters.restores
        wake = asyncio.Event()
        if not x.status:
            self._waiters.follow(execution_id, wake)
        try:
            while True:
                wake.clear()
                self._replica.state.tenant_homes.check_tenant(x.tenant)
                self._recheck_access(x)
                while x.plan != plan.hash:
                    x, plan = await self.live_or_ended(execution_id)
                    expansion.switch_plan(plan)
                journal = x.journal
                for _ in expansion.skip(journal, after, _EVENTS_AT_ONCE):
                    await asyncio.sleep(0)
                for event in expansion.feed(journal):
                    if event.seq > after:
                        yield event
                if journal is not x.journal:
                    continue  # The execution was migrated in the meantime.
                if x.status or self._commands.is_closed:
                    return
                if expansion.entries_read == len(x.journal):
                    await wake.wait()
                if restores != self._waiters.restores:
                    restores = self._waiters.restores
                    x, _ = await self.live_or_ended(execution_id)
        finally:
            self._waiters.unfollow(execution_id, wake)


async def _run_slices[T](slices: Slices[T]) -> T:
    while True:
        try:
            next(slices)
        except StopIteration as ended:
            return cast("T", ended.value)
        await let_others_run()


def _not_found(execution_id: str) -> NotFound:
    return NotFound(f"no execution {execution_id!r} is known")


def _has_workflow(x: Execution | ExecutionOutline | SleepGroup, criteria: HistoryFilter) -> bool:
    """Return whether the filter includes this tenant and workflow."""
    if criteria.tenant not in (None, x.tenant) or criteria.workflow_id not in (None, x.workflow_id):
        return False
    return criteria.is_visible is None or criteria.is_visible(x.workflow_id)
