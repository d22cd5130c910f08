"""The async `Client` and the blocking `SyncClient` for a Thaiyyal cluster.

    async with Client("http://127.0.0.1:7410") as client:
        execution = await client.run({"nodes": […], "edges": […]}, inputs={"amount": 3})
        print(execution.final_output)

The client handles these failures for you:

- Node failover: if a node is unreachable or returns 503, the request goes to the next address immediately, and the
  client stays with the node that responds. A failed node is skipped for a few seconds while others are available.
- Region failover: if the client's region is cut off and names another, requests go there until it recovers.
- Retries: retryable errors (such as 429 and 503), lost connections, and 502 or 504 from a proxy are retried with
  exponential backoff and full jitter, never sooner than `Retry-After`. Each start has an idempotency key, so a retry
  never creates a second execution.
- Overload: a window limits the number of concurrent starts and signals. A 429 halves it, and each success widens it
  (AIMD), so a program converges on the rate that the cluster accepts.

A call raises `ApiError` if the node rejects it (`.code` is stable), and `Unreachable` if no node responds. It raises
`WaitsForAgreement` if a policy requires approval first. Pass `when_held` to wait for the approval instead.

Executions, workflows, time travel (`at`, `evaluate`, `origin`) and GraphQL (`graphql`, `subscribe`) are methods of the
client. Other features are attributes, such as `client.cluster`, `client.schedules` and `client.analytics`, and are
implemented in `api/`. Response types are in `models.py`, and the HTTP layer is in `_transport/`.
"""

from __future__ import annotations

import asyncio
import os
import sys
import threading
import time
from collections.abc import AsyncGenerator, AsyncIterator, Coroutine, Iterable, Iterator, Mapping, Sequence
from contextlib import aclosing
from dataclasses import replace
from functools import cached_property
from importlib import import_module
from queue import SimpleQueue
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Literal, TypeVar, Unpack, overload
from urllib.parse import quote

import aiohttp

from thaiyyal._aliases import RENAMED
from thaiyyal._transport.connection import DEFAULT_ADDRESS, ClusterConnection, RetrySettings, StreamFailures
from thaiyyal._transport.payloads import fetch_references, upload_if_large, upload_large_fields
from thaiyyal.api.access.signing import signed_fields
from thaiyyal.api.approvals.change_requests import AnswerLost, ChangeRequestWaiter, NotDone, WhenHeld
from thaiyyal.api.executions import forks
from thaiyyal.api.executions.forks import ForkFrom, ForkOptions, ForkPreview
from thaiyyal.api.executions.starts import (
    WAITING_CLIENTS_LIMIT,
    Payload,
    Start,
    StartBatch,
    new_idempotency_key,
    parse_payload,
    start_body,
)
from thaiyyal.api.executions.step_logs import StepLine, StepLines, parse_step_line, parse_step_lines
from thaiyyal.api.graphql.calls import GraphQLAnswer, GraphQLCalls, GraphQLError
from thaiyyal.api.workflows.names import VersionPin
from thaiyyal.errors import ApiError, ClientError, NotRecorded, Unreachable, Untrusted, WaitsForAgreement
from thaiyyal.files import File
from thaiyyal.models import (
    TERMINAL,
    Event,
    Execution,
    ExecutionError,
    ExecutionFailed,
    ExecutionSummary,
    ExpectedTime,
    Page,
    Status,
    Step,
    Usage,
    WaitTimeout,
    Workflow,
    parse_dataclass,
    parse_event,
    parse_execution,
    parse_workflow,
)

if TYPE_CHECKING:
    from thaiyyal._transport.pending import PendingRequest
    from thaiyyal.api.access.control import AccessCalls, SyncAccess
    from thaiyyal.api.access.sso import LoginCalls, SyncLogins
    from thaiyyal.api.analytics.queries import Analytics, SyncAnalytics
    from thaiyyal.api.approvals.decisions import DecisionCalls, SyncDecisions
    from thaiyyal.api.audit.compliance import ComplianceCalls, SyncCompliance
    from thaiyyal.api.audit.log import AuditCalls, SyncAudit
    from thaiyyal.api.cluster import ClusterCalls, SyncCluster
    from thaiyyal.api.cost import Cost, SyncCost
    from thaiyyal.api.dead_letters import DeadLetterCalls, SyncDeadLetters
    from thaiyyal.api.debugging.breakpoints import BreakpointCalls, SyncBreakpoints
    from thaiyyal.api.debugging.time_travel import (
        Evaluation,
        EvaluationScope,
        ExecutionSnapshot,
        Seq,
        TimeTravelCalls,
        ValueLineage,
    )
    from thaiyyal.api.editor.drafts import DraftCalls, SyncDrafts
    from thaiyyal.api.editor.test_runs import SyncTestRuns, TestRunCalls
    from thaiyyal.api.integrations.connections import ConnectionCalls, SyncConnections
    from thaiyyal.api.integrations.packages import PackageCalls, SyncPackages
    from thaiyyal.api.kv import SyncValues, ValueCalls
    from thaiyyal.api.optimizer import OptimizerCalls, SyncOptimizer
    from thaiyyal.api.privacy.classification import ClassificationCalls, SyncClassification
    from thaiyyal.api.privacy.erasure import ErasureCalls, SyncErasure
    from thaiyyal.api.privacy.subject_requests import SubjectRequestCalls, SyncSubjectRequests
    from thaiyyal.api.regions import RegionCalls, SyncRegions
    from thaiyyal.api.templates.calls import SyncTemplates, TemplateCalls
    from thaiyyal.api.templates.catalogues import CatalogueCalls, SyncCatalogues
    from thaiyyal.api.triggers.schedules import CalendarCalls, ScheduleCalls, SyncCalendars, SyncSchedules
    from thaiyyal.api.workflows.migrations import MigrationCalls, SyncMigrations
    from thaiyyal.api.workflows.releases import ReleaseCalls, SyncReleases

__all__ = [
    "DEFAULT_ADDRESS",
    "TERMINAL",
    "AccessCalls",
    "AnswerLost",
    "ApiError",
    "AuditCalls",
    "Client",
    "ClientError",
    "ClusterCalls",
    "DeadLetterCalls",
    "Event",
    "Execution",
    "ExecutionError",
    "ExecutionFailed",
    "ExecutionSummary",
    "ExpectedTime",
    "GraphQLAnswer",
    "GraphQLError",
    "NotDone",
    "NotRecorded",
    "Page",
    "RetrySettings",
    "Start",
    "Status",
    "Step",
    "SyncAccess",
    "SyncAudit",
    "SyncClient",
    "SyncCluster",
    "SyncDeadLetters",
    "SyncValues",
    "Unreachable",
    "Untrusted",
    "Usage",
    "ValueCalls",
    "WaitTimeout",
    "WaitsForAgreement",
    "WhenHeld",
    "Workflow",
    "new_idempotency_key",
]

# The longest time that one request waits for an execution. Longer waits use several requests.
_wait_slice_s: Final = 30.0
T = TypeVar("T")
_lazy_names: Final = dict.fromkeys(
    ("Evaluation", "ExecutionSnapshot", "ValueLineage", "Seq", "EvaluationScope"), "debugging.time_travel"
)
"""Maps each name that is imported on first use to its module. Declaring a sub-API adds its class."""


def _load(name: str) -> Any:
    name = RENAMED["client"].get(name, name)
    if name in globals():
        return globals()[name]
    if name not in _lazy_names:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"thaiyyal.api.{_lazy_names[name]}"), name)


if not TYPE_CHECKING:  # Type checkers would otherwise accept any name in this module.
    __getattr__ = _load


def _api(module: str, name: str) -> cached_property[Any]:
    """Declare a sub-API of `Client` by the name of its class, which is imported on first use."""
    _lazy_names[name] = module
    return cached_property(lambda client: _load(name)(client._connection))


def _sync_api(module: str, name: str, wrapped: str) -> cached_property[Any]:
    """Declare a sub-API of `SyncClient` that wraps the attribute `wrapped` of `Client`."""
    _lazy_names[name] = module
    return cached_property(lambda client: _load(name)(getattr(client._client, wrapped), client._wait))


# --- the async client -------------------------------------------------------------------------------------


class Client:
    """The async client. It owns a connection pool, so use it with `async with`, or call `close()`."""

    _time_travel: cached_property[TimeTravelCalls] = _api("debugging.time_travel", "TimeTravelCalls")
    cluster: cached_property[ClusterCalls] = _api("cluster", "ClusterCalls")
    regions: cached_property[RegionCalls] = _api("regions", "RegionCalls")
    access: cached_property[AccessCalls] = _api("access.control", "AccessCalls")
    logins: cached_property[LoginCalls] = _api("access.sso", "LoginCalls")
    decisions: cached_property[DecisionCalls] = _api("approvals.decisions", "DecisionCalls")
    dead_letters: cached_property[DeadLetterCalls] = _api("dead_letters", "DeadLetterCalls")
    breakpoints: cached_property[BreakpointCalls] = _api("debugging.breakpoints", "BreakpointCalls")
    values: cached_property[ValueCalls] = _api("kv", "ValueCalls")
    releases: cached_property[ReleaseCalls] = _api("workflows.releases", "ReleaseCalls")
    migrations: cached_property[MigrationCalls] = _api("workflows.migrations", "MigrationCalls")
    connections: cached_property[ConnectionCalls] = _api("integrations.connections", "ConnectionCalls")
    packages: cached_property[PackageCalls] = _api("integrations.packages", "PackageCalls")
    catalogues: cached_property[CatalogueCalls] = _api("templates.catalogues", "CatalogueCalls")
    drafts: cached_property[DraftCalls] = _api("editor.drafts", "DraftCalls")
    marks: cached_property[ClassificationCalls] = _api("privacy.classification", "ClassificationCalls")
    people: cached_property[SubjectRequestCalls] = _api("privacy.subject_requests", "SubjectRequestCalls")
    erasure: cached_property[ErasureCalls] = _api("privacy.erasure", "ErasureCalls")
    trials: cached_property[TestRunCalls] = _api("editor.test_runs", "TestRunCalls")
    templates: cached_property[TemplateCalls] = _api("templates.calls", "TemplateCalls")
    schedules: cached_property[ScheduleCalls] = _api("triggers.schedules", "ScheduleCalls")
    calendars: cached_property[CalendarCalls] = _api("triggers.schedules", "CalendarCalls")
    audit: cached_property[AuditCalls] = _api("audit.log", "AuditCalls")
    compliance: cached_property[ComplianceCalls] = _api("audit.compliance", "ComplianceCalls")
    analytics: cached_property[Analytics] = _api("analytics.queries", "Analytics")
    cost: cached_property[Cost] = _api("cost", "Cost")
    optimizing: cached_property[OptimizerCalls] = _api("optimizer", "OptimizerCalls")

    def __init__(
        self,
        addresses: str | Sequence[str] = DEFAULT_ADDRESS,
        *,
        token: str | None = None,
        tenant: str | None = None,
        ca: str | os.PathLike[str] | None = None,
        retry: RetrySettings | None = None,
        when_held: WhenHeld | None = None,
        why: str | None = None,
        consistency: Literal["strong"] | None = None,
        masked: bool = False,
    ) -> None:
        """Create a client for the nodes at `addresses`.

        - `token`: the API token. The default is `THAIYYAL_API_TOKEN`, the session of `thaiyyal-node login`, or the
          credential that a local node wrote for its own user.
        - `tenant`: selects the tenant if the token is valid for several.
        - `ca`: a file with the certificate to trust for HTTPS.
        - `when_held`: waits for or overrides a required approval. Without it, such a call raises `WaitsForAgreement`.
        - `why`: the reason for reading classified data, which is recorded with each read.
        - `consistency`: `strong` sends every read to the leader. Otherwise, a multi-region cluster serves reads from a
          region-local replica.
        - `masked`: masks personal data in responses, so that no read of it is recorded.
        """
        self._connection = ClusterConnection(
            addresses,
            token=token,
            tenant=tenant,
            ca=ca,
            retry=retry,
            why=why,
            consistency=consistency,
            masked=masked,
        )
        self._connection.after_hold = ChangeRequestWaiter(self._connection, when_held or WhenHeld()).answer
        self._graphql = GraphQLCalls(self._connection)

    @property
    def addresses(self) -> tuple[str, ...]:
        """The URLs of the nodes that the client was given."""
        return self._connection.addresses

    @property
    def pending_requests(self) -> tuple[PendingRequest, ...]:
        """The requests that have not ended, oldest first."""
        return tuple(self._connection.pending)

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()

    @property
    def owes_reason(self) -> bool:
        """Whether a response had masked values that the client would have seen if it had passed `why`."""
        return self._connection.owes_reason

    async def close(self) -> None:
        """Close all connections."""
        await self._connection.close()

    # --- executions

    async def start(
        self,
        workflow: Mapping[str, Any] | str | bytes | None = None,
        *,
        workflow_id: str | None = None,
        version: VersionPin = None,
        inputs: Mapping[str, Any] | None = None,
        priority: int | None = None,
        tags: Mapping[str, str] | None = None,
        idempotency_key: str | None = None,
        wait_s: float = 0.0,
    ) -> Execution:
        """Start an execution. It is durable when this returns.

        Pass a definition as `workflow` (an object or JSON text), or a registered workflow as `workflow_id` (`order`,
        `order@8` or `order@staging`). A file in `inputs` is `bytes`, or a `File` with a type and name.

        With `wait_s`, return when the execution ends or the time is up. If a busy cluster only accepts starts that do
        not wait, the client starts the execution first and then waits for it.
        """
        request = Start(
            workflow=workflow,
            workflow_id=workflow_id,
            version=version,
            inputs=await upload_large_fields(self._connection, inputs),
            priority=priority,
            tags=tags,
            idempotency_key=idempotency_key or new_idempotency_key(),
        )
        body, key = start_body(request), request.idempotency_key
        if not wait_s:
            return parse_execution(await self._connection.call("POST", "/v1/executions", body=body, key=key))
        until = time.monotonic() + wait_s
        first_s = min(wait_s, _wait_slice_s)
        try:
            response = await self._connection.call(
                "POST",
                "/v1/executions",
                body={**body, "wait_s": first_s},
                answer_s=first_s,
                key=key,
                not_repeated=WAITING_CLIENTS_LIMIT,
            )
        except ApiError as error:
            if error.limit != WAITING_CLIENTS_LIMIT:
                raise
            response = await self._connection.call("POST", "/v1/executions", body=body, key=key)
        execution = parse_execution(response)
        left_s = until - time.monotonic()
        if execution.is_terminal or left_s <= 0:
            return execution
        try:
            ended = await self.wait(execution.id, timeout_s=left_s)
        except WaitTimeout as timeout:
            ended = timeout.execution
        return replace(ended, deduplicated=execution.deduplicated)

    async def run(
        self,
        workflow: Mapping[str, Any] | str | bytes | None = None,
        *,
        timeout_s: float | None = None,
        **options: Any,
    ) -> Execution:
        """Start an execution and wait for it to end.

        Raises `ExecutionFailed` unless it completes, and `WaitTimeout` after `timeout_s`.
        """
        first_wait = _wait_slice_s if timeout_s is None else min(timeout_s, _wait_slice_s)
        started = time.monotonic()
        execution = await self.start(workflow, wait_s=first_wait, **options)
        if not execution.is_terminal:
            left = None if timeout_s is None else timeout_s - (time.monotonic() - started)
            execution = await self.wait(execution.id, timeout_s=left)
        if execution.status != "completed":
            raise ExecutionFailed(execution)
        return execution

    async def get(
        self, execution_id: str, *, steps: bool = False, inputs: bool = False, wait_s: float = 0.0
    ) -> Execution:
        """Return an execution. With `wait_s`, first wait up to that long for it to end."""
        query = ({"steps": "1"} if steps else {}) | ({"inputs": "1"} if inputs else {})
        if wait_s > 0:
            query["wait_s"] = f"{min(wait_s, 300.0):.3f}"
        path = f"/v1/executions/{_quote_segment(execution_id)}"
        return parse_execution(await self._connection.call("GET", path, query=query, answer_s=wait_s))

    async def wait(self, execution_id: str, *, timeout_s: float | None = None) -> Execution:
        """Wait for an execution to end with any status, and return it. Raises `WaitTimeout` after `timeout_s`."""
        deadline = None if timeout_s is None else time.monotonic() + timeout_s
        while True:
            left = _wait_slice_s if deadline is None else min(_wait_slice_s, deadline - time.monotonic())
            execution = await self.get(execution_id, wait_s=max(0.0, left))
            execution_id = execution.id  # a partial id would cost a search in every request
            if execution.is_terminal:
                return execution
            if deadline is not None and time.monotonic() >= deadline:
                raise WaitTimeout(execution, timeout_s or 0.0)

    async def list(
        self,
        *,
        status: str | None = None,
        workflow: str | None = None,
        tag: tuple[str, str] | None = None,
        text: str | None = None,
        since: str | None = None,
        until: str | None = None,
        limit: int = 50,
        cursor: str | None = None,
    ) -> Page:
        """Return a page of executions, newest first.

        `text` matches part of the id, workflow, tags or error. `since` and `until` are RFC 3339 bounds on the creation
        time. With these filters, a page can be empty and still have a cursor.
        """
        query = {"limit": str(limit)}
        named = (("status", status), ("workflow", workflow), ("text", text), ("cursor", cursor))
        for name, value in (*named, ("since", since), ("until", until)):
            if value is not None:
                query[name] = value
        if tag is not None:
            query["tag"] = f"{tag[0]}:{tag[1]}"
        response = await self._connection.call("GET", "/v1/executions", query=query)
        return Page(
            tuple(parse_dataclass(ExecutionSummary, item) for item in response["executions"]),
            response["cursor"],
        )

    async def cancel(self, execution_id: str, *, reason: str = "") -> Execution:
        """Cancel an execution. This returns once the request is durable, so the status may still be `cancelling`."""
        path = f"/v1/executions/{_quote_segment(execution_id)}/cancel"
        return parse_execution(await self._connection.call("POST", path, body={"reason": reason}))

    async def why(self, execution_id: str) -> Mapping[str, Any]:
        """Explain why the steps of an execution are not progressing, and what would unblock them.

        The result is `{"text", "to_change", "reasons": […]}`. Its `writes` lists the in-doubt writes, and the writes
        that a retry would send with their idempotency keys.
        """
        return _as_mapping(
            await self._connection.call("GET", f"/v1/executions/{_quote_segment(execution_id)}/why")
        )

    async def usage(
        self,
        *,
        by: str = "workflow",
        since: str | None = None,
        until: str | None = None,
        workflow: str | None = None,
        tenant: str | None = None,
        limit: int = 100,
    ) -> Mapping[str, Any]:
        """Return the resource usage of all attempts, grouped by workflow, tenant or day.

        The result is `{"usage": [rows], "total": row, …}`. `since` and `until` are dates such as 2026-05-31. The
        default is the last 30 days.
        """
        query = {"by": by, "limit": str(limit)}
        for name, value in (("since", since), ("until", until), ("workflow", workflow), ("tenant", tenant)):
            if value is not None:
                query[name] = value
        return _as_mapping(await self._connection.call("GET", "/v1/usage", query=query))

    async def queues(self) -> tuple[Mapping[str, Any], ...]:
        """List the queues that have tasks, are paused, or are named by a worker."""
        return tuple((await self._connection.call("GET", "/v1/queues"))["queues"])

    async def autoscale(
        self, queue: str | None = None, *, slots_per_worker: int | None = None
    ) -> Mapping[str, Any]:
        """Return the load and the recommended number of workers: `{"total": {…}, "queues": {name: {…}}}`."""
        query = {} if queue is None else {"queue": queue}
        if slots_per_worker is not None:
            query["slots_per_worker"] = str(slots_per_worker)
        return _as_mapping(await self._connection.call("GET", "/v1/autoscale", query=query))

    async def autoscale_work(self) -> Mapping[str, Any]:
        """Return running and queued work by node requirement (`needs`), and each node's capacity (`nodes`)."""
        return _as_mapping(await self._connection.call("GET", "/v1/autoscale/work"))

    async def pause_queue(
        self, queue: str, *, on: bool = True, reason: str = "", by: str = ""
    ) -> tuple[Mapping[str, Any], ...]:
        """Stop dispatching the tasks of a queue, or resume with `on=False`. Running tasks continue."""
        path = f"/v1/queues/{_quote_segment(queue)}/{'pause' if on else 'resume'}"
        response = await self._connection.call("POST", path, body={"reason": reason, "by": by}, repeatable=on)
        return tuple(response["queues"])

    async def secrets(self) -> tuple[Mapping[str, Any], ...]:
        """List the secrets with their names, timestamps and, if linked, their `place`. Values are never returned."""
        return tuple((await self._connection.call("GET", "/v1/secrets"))["secrets"])

    async def set_secret(self, name: str, value: str) -> None:
        """Create or replace a secret. It is durable when this returns."""
        await self._connection.call("PUT", f"/v1/secrets/{_quote_segment(name)}", body={"value": value})

    async def link_secret(self, name: str, place: str) -> None:
        """Link a secret to an external location, such as `vault:database/creds/refunds`.

        This replaces any secret with the same name.
        """
        await self._connection.call("PUT", f"/v1/secrets/{_quote_segment(name)}/link", body={"place": place})

    async def unlink_secret(self, name: str) -> None:
        """Remove the link to an external secret. This never deletes a secret that the cluster stores."""
        await self._connection.call("DELETE", f"/v1/secrets/{_quote_segment(name)}/link")

    async def delete_secret(self, name: str) -> None:
        """Delete a stored or linked secret."""
        await self._connection.call("DELETE", f"/v1/secrets/{_quote_segment(name)}")

    async def blockers(self) -> Mapping[str, Any]:
        """List everything that rejects new executions or keeps work from starting: `{"blockers", "truncated"}`."""
        return _as_mapping(await self._connection.call("GET", "/v1/blockers"))

    async def breakers(self) -> tuple[Mapping[str, Any], ...]:
        """List the circuit breakers that are not closed, are forced, or have counted calls recently."""
        return tuple((await self._connection.call("GET", "/v1/breakers"))["breakers"])

    async def force_breaker(
        self, breaker_id: str, state: str, *, reason: str = "", by: str = ""
    ) -> tuple[Mapping[str, Any], ...]:
        """Force a circuit breaker to stay `open` or `closed`, or return it to `auto`."""
        body = {"state": state, "reason": reason, "by": by}
        response = await self._connection.call(
            "POST", f"/v1/breakers/{_quote_segment(breaker_id)}/force", body=body
        )
        return tuple(response["breakers"])

    async def pause(self, execution_id: str, *, reason: str = "", by: str = "") -> Execution:
        """Pause an execution, so that no more of its tasks are dispatched.

        Running tasks continue, and timers and signals are still accepted. The pause is durable when this returns.
        """
        return await self._control_execution(execution_id, "pause", reason=reason, by=by)

    async def resume(self, execution_id: str, *, reason: str = "", by: str = "") -> Execution:
        """Resume a paused execution."""
        return await self._control_execution(execution_id, "resume", reason=reason, by=by)

    async def terminate(self, execution_id: str, *, reason: str = "", by: str = "") -> Execution:
        """Immediately end an execution and the children that it waits for.

        Interrupted writes are recorded as in doubt.
        """
        return await self._control_execution(execution_id, "terminate", reason=reason, by=by)

    async def retry(self, execution_id: str, *, reason: str = "", by: str = "") -> Execution:
        """Continue a failed execution from its unfinished steps. An in-doubt write keeps its idempotency key."""
        return await self._control_execution(execution_id, "retry", reason=reason, by=by)

    async def skip(
        self,
        execution_id: str,
        step: str,
        value: Any = None,
        *,
        path: Sequence[int] = (),
        reason: str = "",
        by: str = "",
    ) -> Execution:
        """Skip a waiting or failed step, and continue with `value` as its result."""
        what = f"steps/{_quote_segment(step)}/skip"
        value = await upload_if_large(self._connection, value)
        return await self._control_execution(
            execution_id, what, value=value, path=list(path), reason=reason, by=by
        )

    @overload
    async def fork(
        self,
        execution_id: str,
        from_step: str | None = None,
        *,
        dry_run: Literal[False] = False,
        **options: Unpack[ForkOptions],
    ) -> Execution: ...
    @overload
    async def fork(
        self,
        execution_id: str,
        from_step: str | None = None,
        *,
        dry_run: Literal[True],
        **options: Unpack[ForkOptions],
    ) -> ForkPreview: ...
    async def fork(
        self,
        execution_id: str,
        from_step: str | None = None,
        *,
        inputs: Mapping[str, Any] | None = None,
        results: Mapping[str, Any] | None = None,
        reason: str = "",
        by: str = "",
        dry_run: bool = False,
        **how: Unpack[ForkFrom],
    ) -> Execution | ForkPreview:
        """Start a new execution from an earlier state of this one.

        The fork starts before `from_step` (in the loop iteration `path`), or after the event `at`. `inputs` replaces
        the inputs, `results` replaces step results (`{"discount[2]": …}`), and `workflow` or `version` replaces the
        definition. With `paused`, the fork starts paused. With `dry_run`, nothing starts, and the result says which
        steps would be reused and which would run.

        A fork has its own idempotency keys, so the dry run's `writes_again` may take effect twice.
        """
        options = ForkOptions(inputs=inputs, results=results, reason=reason, by=by, **how)
        return await forks.fork(self._connection, execution_id, from_step, dry_run=dry_run, **options)

    async def at(
        self,
        execution_id: str,
        seq: Seq = "last",
        *,
        path: Sequence[int] | None = None,
        step: str | None = None,
    ) -> ExecutionSnapshot:
        """Return the state of an execution after the event `seq`, or raise `NotRecorded`.

        With `step`, the result includes that step's input and output.
        """
        return await self._time_travel.at(execution_id, seq, path=path, step=step)

    async def evaluate(
        self, execution_id: str, expression: str, *, first: bool = False, **where: Unpack[EvaluationScope]
    ) -> Evaluation:
        """Evaluate an expression against the state after the event `at`.

        With `first`, find the first event from `at` onward at which the expression is true.
        """
        return await self._time_travel.evaluate(execution_id, expression, where, first=first)

    async def origin(
        self, execution_id: str, expression: str, **where: Unpack[EvaluationScope]
    ) -> ValueLineage:
        """Trace the lineage of an expression's value back to inputs, signals and external responses."""
        return await self._time_travel.origin(execution_id, expression, where)

    async def bundle(self, execution_id: str, *, values: Iterable[str] = (), logs: bool = False) -> bytes:
        """Download a debug bundle of an execution and its children, for `debug` and `replay`.

        Values are replaced by placeholders unless `values` names them, as in `["node.price", "inputs.total"]` or
        `["*"]`. With `["*"]` and `logs`, the bundle includes the step logs.
        """
        return await self._time_travel.bundle(execution_id, values, logs=logs)

    async def fetch(self, value: Any) -> Any:
        """Return `value` with each large-value reference (`{"$payload": …, "bytes": …}`) replaced by its content."""
        return await fetch_references(self._connection, value)

    async def _control_execution(self, execution_id: str, action: str, **fields: Any) -> Execution:
        """Send a control action with a new idempotency key, so that a retry after a lost connection is safe."""
        path = f"/v1/executions/{_quote_segment(execution_id)}/{action}"
        key = new_idempotency_key()
        return parse_execution(
            await self._connection.call("POST", path, body={**fields, "key": key}, key=key)
        )

    async def signal(
        self,
        execution_id: str,
        name: str,
        payload: Any = None,
        *,
        key: str | None = None,
        step: str | None = None,
        path: Sequence[int] = (),
        require_path: bool = False,
    ) -> Execution:
        """Send a signal to the step that waits for it now or later.

        The signal is durable when this returns, and `raw["signal"]` says whether a step has received it. To decide an
        approval as this client's user, send `{"approved": True}` or `{"approved": False}`.

        An execution accepts only one signal for each `key`. By default, each call generates its own key, so a retry
        after a lost connection is safe.

        `step` and `path` send the signal to one iteration of a step in a loop, which must be waiting. Pass them, or a
        `key`, when you decide an approval in a loop. With `require_path`, such an approval rejects a signal without
        `path`, unless only its first iteration is waiting.
        """
        url = f"/v1/executions/{_quote_segment(execution_id)}/signals/{_quote_segment(name)}"
        payload = await upload_if_large(self._connection, payload)
        key = key or new_idempotency_key()
        body = {"payload": payload, "key": key}
        if step or path:
            body |= {"step": step, "path": list(path)}
        elif require_path:
            try:
                strict = {**body, "require_path": True}
                return parse_execution(await self._connection.call("POST", url, body=strict, key=key))
            except ApiError as error:  # nodes before version 0.23 reject the field
                if error.code != "unknown_field":
                    raise
        return parse_execution(await self._connection.call("POST", url, body=body, key=key))

    async def history(self, execution_id: str, *, after: int = 0) -> tuple[Event, ...]:
        """Return all events of an execution so far."""
        events: list[Event] = []
        position: int | None = after
        while position is not None:
            path = f"/v1/executions/{_quote_segment(execution_id)}/history"
            # The node scans all earlier events for each page, so request the largest page that it allows.
            response = await self._connection.call(
                "GET", path, query={"after": str(position), "limit": "10000"}
            )
            events += [parse_event(item) for item in response["events"]]
            position = response["next_after"]
        return tuple(events)

    async def events(self, execution_id: str, *, after: int = 0) -> AsyncIterator[Event]:
        """Stream the events of an execution until it ends.

        After a lost connection, the client tries to reconnect for `RetrySettings.total_max_s`, which covers a node
        restart.
        """
        path = f"/v1/executions/{_quote_segment(execution_id)}/events"
        failures = StreamFailures()
        while True:
            address = self._connection.choose(failures)
            try:
                async with aclosing(self._connection.events(address, path, {"after": str(after)})) as stream:
                    async for kind, data in stream:
                        if kind == "end":
                            return
                        failures.in_a_row = 0
                        if not kind:
                            continue
                        event = parse_event(data)
                        after = event.seq
                        yield event
                        if event.type in _FINAL_EVENTS:
                            return
            except (aiohttp.ClientError, TimeoutError, OSError) as error:
                self._connection.lost(address, failures, error)
            await self._connection.pause(failures.in_a_row)

    async def batch(
        self, starts: Iterable[Start | Payload], *, wait_s: float = 0.0
    ) -> Sequence[Execution | ApiError]:
        """Start many executions, and return one result for each start, in order.

        Each item is a `Start`, which takes the arguments of `start`, or a workflow definition. The batch can have any
        size and is not atomic. Starts that a busy cluster rejects are retried. With `wait_s`, return when all
        executions have ended or the time is up.
        """

        async def wait(execution_id: str, left_s: float) -> Execution:
            try:
                return await self.wait(execution_id, timeout_s=left_s)
            except WaitTimeout as timeout:
                return timeout.execution

        return await StartBatch(self._connection, starts).run(wait_s, wait, slice_s=_wait_slice_s)

    # --- workflows and the node

    async def register_workflow(
        self,
        workflow: Mapping[str, Any] | str | bytes,
        *,
        workflow_id: str | None = None,
        name: str = "",
        description: str = "",
        if_version: int | None = None,
        if_hash: str | None = None,
        signatures: Sequence[str | bytes] = (),
        hold: bool = False,
        reason: str = "",
        from_file: bool = False,
        check_callers: bool = False,
    ) -> Workflow:
        """Register a workflow definition. An equivalent definition does not create a new version.

        The `live` label moves to the version, unless `hold` stages it. With `check_callers`, the label does not move if
        that would break callers.

        With `if_version`, the call fails with `conflict` unless that version is live, or is the newest and staged. 0
        requires a new workflow. `if_hash` makes the same check by `hash`.

        `signatures` holds the contents of `.sig` files. `workflow` must then be the bytes of the signed JSON or YAML
        file. A value that is not a signature raises `ValueError`, and nothing is sent.
        """
        body = signed_fields(workflow, signatures) if signatures else {"workflow": parse_payload(workflow)}
        body |= {"name": name, "description": description}
        if workflow_id is not None:
            body["id"] = workflow_id
        options = {"hold": hold, "reason": reason, "from_file": from_file, "check_callers": check_callers}
        body |= {option: value for option, value in options.items() if value}
        if if_version is not None:
            body["if_version"] = if_version
        if if_hash is not None:
            body["if_hash"] = if_hash
        return parse_workflow(await self._connection.call("POST", "/v1/workflows", body=body))

    async def get_workflow(self, workflow_id: str, *, version: VersionPin = None) -> Workflow:
        """Return a registered workflow (`order`, `order@8` or `order@staging`) with its definition."""
        query = {} if version is None else {"version": str(version)}
        return parse_workflow(
            await self._connection.call("GET", f"/v1/workflows/{_quote_segment(workflow_id)}", query=query)
        )

    async def list_workflows(
        self, *, limit: int = 100, cursor: str | None = None
    ) -> tuple[tuple[Workflow, ...], str | None]:
        """Return a page with the live version of each workflow, and the cursor for the next page."""
        query = {"limit": str(limit)} | ({} if cursor is None else {"cursor": cursor})
        response = await self._connection.call("GET", "/v1/workflows", query=query)
        return tuple(parse_workflow(item) for item in response["workflows"]), response["cursor"]

    async def list_workflow_versions(
        self, workflow_id: str, *, limit: int = 20, before: int | None = None
    ) -> tuple[tuple[Workflow, ...], int | None]:
        """Return a page of versions without definitions, newest first, and the `before` for the next page."""
        query = {"limit": str(limit)} | ({} if before is None else {"before": str(before)})
        response = await self._connection.call(
            "GET", f"/v1/workflows/{_quote_segment(workflow_id)}/versions", query=query
        )
        return tuple(parse_workflow(item) for item in response["versions"]), response["next_before"]

    async def delete_workflow(self, workflow_id: str) -> None:
        """Delete a workflow and all of its versions. Running executions continue."""
        await self._connection.call("DELETE", f"/v1/workflows/{_quote_segment(workflow_id)}")

    async def validate(
        self, workflow: Mapping[str, Any] | str | bytes, *, cluster: bool = False
    ) -> Mapping[str, Any]:
        """Validate a workflow definition.

        The result is `{"valid", "error", "problems": [{"path", "message", "code"}],
        "steps_total"}`. With `cluster`, `runs` says whether this cluster can run the workflow now, and `obstacles` says
        why not.
        """
        body = {"workflow": parse_payload(workflow), **({"cluster": True} if cluster else {})}
        response = await self._connection.call("POST", "/v1/workflows:validate", body=body)
        return _as_mapping(response)

    async def import_workflow(
        self, content: bytes, *, name: str = "", engine: str | None = None
    ) -> Mapping[str, Any]:
        """Convert a workflow file from another engine, without registering anything.

        `name` is the file name. Pass `engine` if it cannot be detected from the file. The result is `{"engine",
        "whole", "workflows", "constructs", "to_make", "files"}`.
        """
        query = {"name": name, **({"from": engine} if engine else {})}
        body = File(content)
        return _as_mapping(
            await self._connection.call("POST", "/v1/imports", query=query, body=body, answer_s=60)
        )

    async def status(self) -> Mapping[str, Any]:
        """Return the current status of the responding node."""
        return _as_mapping(await self._connection.call("GET", "/v1/status"))

    async def sbom(self) -> Mapping[str, Any]:
        """Return the software bill of materials of the responding node, in CycloneDX format."""
        return _as_mapping(await self._connection.call("GET", "/v1/sbom"))

    # --- GraphQL

    async def graphql(
        self,
        document: str | None = None,
        variables: Mapping[str, Any] | None = None,
        *,
        document_id: str | None = None,
        operation: str | None = None,
        idempotency_key: str | None = None,
    ) -> GraphQLAnswer:
        """Run a GraphQL query or mutation, given as text or as the `document_id` of a trusted document.

        `operation` selects one of several operations. Raises `GraphQLError` if the document is rejected or all root
        fields fail. A partial result lists its errors in `errors`.

        `when_held` does not apply here. A mutation that needs approval produces an error that is also a
        `WaitsForAgreement`.
        """
        return await self._graphql.ask(
            document, variables, document_id=document_id, operation=operation, key=idempotency_key
        )

    def subscribe(
        self,
        document: str | None = None,
        variables: Mapping[str, Any] | None = None,
        *,
        document_id: str | None = None,
        operation: str | None = None,
        after: str | None = None,
    ) -> AsyncGenerator[GraphQLAnswer]:
        """Stream the messages of a GraphQL subscription until it completes.

        To resume, pass the `cursor` of the last received message as `after`. Like `events`, this reconnects to another
        node without missing a message. It raises the same errors as `graphql`.
        """
        return self._graphql.subscribe(
            document, variables, document_id=document_id, operation=operation, after=after
        )

    # --- logs

    async def logs(self, execution_id: str, *, step: str | None = None) -> StepLines:
        """Return the lines of all steps, or of one step. The result's `missing` says why some may be lost."""
        path = f"/v1/executions/{_quote_segment(execution_id)}/logs"
        response = await self._connection.call("GET", path, query={} if step is None else {"step": step})
        return parse_step_lines(response)

    async def follow_logs(self, execution_id: str, *, step: str | None = None) -> AsyncIterator[StepLine]:
        """Stream the step logs of an execution until it ends. This reconnects automatically, like `events`."""
        path = f"/v1/executions/{_quote_segment(execution_id)}/logs/live"
        seen: set[str] = set()
        failures = StreamFailures()
        while True:
            address = self._connection.choose(failures)
            try:
                async for kind, data in self._connection.events(
                    address, path, {} if step is None else {"step": step}
                ):
                    if kind == "end":
                        return
                    failures.in_a_row = 0
                    if not kind:
                        continue
                    line = parse_step_line(data)
                    if line.id not in seen:
                        seen.add(line.id)
                        yield line
            except (aiohttp.ClientError, TimeoutError, OSError) as error:
                self._connection.lost(address, failures, error)
            await self._connection.pause(failures.in_a_row)


# `execution_failed` is not final, because a retry adds more events. The node reports whether the stream has ended.
_FINAL_EVENTS = frozenset(f"execution_{status}" for status in TERMINAL if status != "failed")


def _quote_segment(text: str) -> str:
    return quote(text, safe="")


def _as_mapping(response: Any) -> Mapping[str, Any]:
    return response if isinstance(response, dict) else {}


# --- the blocking client ------------------------------------------------------------------------------------


class SyncClient:
    """The blocking client, for programs without asyncio. Use it in a `with` block, or call `close()`.

    It runs an event loop in its own thread, and can be used from several threads.
    """

    cluster: cached_property[SyncCluster] = _sync_api("cluster", "SyncCluster", "cluster")
    access: cached_property[SyncAccess] = _sync_api("access.control", "SyncAccess", "access")
    logins: cached_property[SyncLogins] = _sync_api("access.sso", "SyncLogins", "logins")
    decisions: cached_property[SyncDecisions] = _sync_api("approvals.decisions", "SyncDecisions", "decisions")
    dead_letters: cached_property[SyncDeadLetters] = _sync_api(
        "dead_letters", "SyncDeadLetters", "dead_letters"
    )
    regions: cached_property[SyncRegions] = _sync_api("regions", "SyncRegions", "regions")
    breakpoints: cached_property[SyncBreakpoints] = _sync_api(
        "debugging.breakpoints", "SyncBreakpoints", "breakpoints"
    )
    releases: cached_property[SyncReleases] = _sync_api("workflows.releases", "SyncReleases", "releases")
    migrations: cached_property[SyncMigrations] = _sync_api(
        "workflows.migrations", "SyncMigrations", "migrations"
    )
    connections: cached_property[SyncConnections] = _sync_api(
        "integrations.connections", "SyncConnections", "connections"
    )
    packages: cached_property[SyncPackages] = _sync_api("integrations.packages", "SyncPackages", "packages")
    catalogues: cached_property[SyncCatalogues] = _sync_api(
        "templates.catalogues", "SyncCatalogues", "catalogues"
    )
    drafts: cached_property[SyncDrafts] = _sync_api("editor.drafts", "SyncDrafts", "drafts")
    marks: cached_property[SyncClassification] = _sync_api(
        "privacy.classification", "SyncClassification", "marks"
    )
    erasure: cached_property[SyncErasure] = _sync_api("privacy.erasure", "SyncErasure", "erasure")
    values: cached_property[SyncValues] = _sync_api("kv", "SyncValues", "values")
    people: cached_property[SyncSubjectRequests] = _sync_api(
        "privacy.subject_requests", "SyncSubjectRequests", "people"
    )
    trials: cached_property[SyncTestRuns] = _sync_api("editor.test_runs", "SyncTestRuns", "trials")
    templates: cached_property[SyncTemplates] = _sync_api("templates.calls", "SyncTemplates", "templates")
    schedules: cached_property[SyncSchedules] = _sync_api("triggers.schedules", "SyncSchedules", "schedules")
    calendars: cached_property[SyncCalendars] = _sync_api("triggers.schedules", "SyncCalendars", "calendars")
    audit: cached_property[SyncAudit] = _sync_api("audit.log", "SyncAudit", "audit")
    compliance: cached_property[SyncCompliance] = _sync_api(
        "audit.compliance", "SyncCompliance", "compliance"
    )
    analytics: cached_property[SyncAnalytics] = _sync_api("analytics.queries", "SyncAnalytics", "analytics")
    cost: cached_property[SyncCost] = _sync_api("cost", "SyncCost", "cost")
    optimizing: cached_property[SyncOptimizer] = _sync_api("optimizer", "SyncOptimizer", "optimizing")

    def __init__(
        self,
        addresses: str | Sequence[str] = DEFAULT_ADDRESS,
        *,
        token: str | None = None,
        tenant: str | None = None,
        ca: str | os.PathLike[str] | None = None,
        retry: RetrySettings | None = None,
        when_held: WhenHeld | None = None,
        why: str | None = None,
        consistency: Literal["strong"] | None = None,
        masked: bool = False,
    ) -> None:
        """See Client."""
        self._client = Client(
            addresses,
            token=token,
            tenant=tenant,
            ca=ca,
            retry=retry,
            when_held=when_held,
            why=why,
            consistency=consistency,
            masked=masked,
        )
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="thaiyyal-client", daemon=True)
        self._thread.start()

    def __enter__(self) -> SyncClient:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    @property
    def owes_reason(self) -> bool:
        """See `Client.owes_reason`."""
        return self._client.owes_reason

    def close(self) -> None:
        """Close all connections and end the thread."""
        if self._loop.is_closed():
            return
        self._wait(self._shut_down())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    async def _shut_down(self) -> None:
        others = asyncio.all_tasks() - {asyncio.current_task()}
        for task in others:
            task.cancel()
        if others:
            await asyncio.wait(others)
        await self._client.close()

    def _wait(self, work: Coroutine[Any, Any, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    def start(self, workflow: Mapping[str, Any] | str | bytes | None = None, **options: Any) -> Execution:
        """See `Client.start`."""
        return self._wait(self._client.start(workflow, **options))

    def run(self, workflow: Mapping[str, Any] | str | bytes | None = None, **options: Any) -> Execution:
        """See `Client.run`."""
        return self._wait(self._client.run(workflow, **options))

    def get(
        self, execution_id: str, *, steps: bool = False, inputs: bool = False, wait_s: float = 0.0
    ) -> Execution:
        """See `Client.get`."""
        return self._wait(self._client.get(execution_id, steps=steps, inputs=inputs, wait_s=wait_s))

    def wait(self, execution_id: str, *, timeout_s: float | None = None) -> Execution:
        """See `Client.wait`."""
        return self._wait(self._client.wait(execution_id, timeout_s=timeout_s))

    def list(self, **filters: Any) -> Page:
        """See `Client.list`."""
        return self._wait(self._client.list(**filters))

    def autoscale(
        self, queue: str | None = None, *, slots_per_worker: int | None = None
    ) -> Mapping[str, Any]:
        """See `Client.autoscale`."""
        return self._wait(self._client.autoscale(queue, slots_per_worker=slots_per_worker))

    def autoscale_work(self) -> Mapping[str, Any]:
        """See `Client.autoscale_work`."""
        return self._wait(self._client.autoscale_work())

    def usage(
        self,
        *,
        by: str = "workflow",
        since: str | None = None,
        until: str | None = None,
        workflow: str | None = None,
        tenant: str | None = None,
        limit: int = 100,
    ) -> Mapping[str, Any]:
        """See `Client.usage`."""
        return self._wait(
            self._client.usage(by=by, since=since, until=until, workflow=workflow, tenant=tenant, limit=limit)
        )

    def queues(self) -> tuple[Mapping[str, Any], ...]:
        """See `Client.queues`."""
        return self._wait(self._client.queues())

    def pause_queue(
        self, queue: str, *, on: bool = True, reason: str = "", by: str = ""
    ) -> tuple[Mapping[str, Any], ...]:
        """See `Client.pause_queue`."""
        return self._wait(self._client.pause_queue(queue, on=on, reason=reason, by=by))

    def secrets(self) -> tuple[Mapping[str, Any], ...]:
        """See `Client.secrets`."""
        return self._wait(self._client.secrets())

    def set_secret(self, name: str, value: str) -> None:
        """See `Client.set_secret`."""
        self._wait(self._client.set_secret(name, value))

    def link_secret(self, name: str, place: str) -> None:
        """See `Client.link_secret`."""
        self._wait(self._client.link_secret(name, place))

    def unlink_secret(self, name: str) -> None:
        """See `Client.unlink_secret`."""
        self._wait(self._client.unlink_secret(name))

    def delete_secret(self, name: str) -> None:
        """See `Client.delete_secret`."""
        self._wait(self._client.delete_secret(name))

    @property
    def addresses(self) -> tuple[str, ...]:
        """See `Client.addresses`."""
        return self._client.addresses

    @property
    def pending_requests(self) -> tuple[PendingRequest, ...]:
        """See `Client.pending_requests`."""
        return self._client.pending_requests

    def blockers(self) -> Mapping[str, Any]:
        """See `Client.blockers`."""
        return self._wait(self._client.blockers())

    def breakers(self) -> tuple[Mapping[str, Any], ...]:
        """See `Client.breakers`."""
        return self._wait(self._client.breakers())

    def force_breaker(
        self, breaker_id: str, state: str, *, reason: str = "", by: str = ""
    ) -> tuple[Mapping[str, Any], ...]:
        """See `Client.force_breaker`."""
        return self._wait(self._client.force_breaker(breaker_id, state, reason=reason, by=by))

    def why(self, execution_id: str) -> Mapping[str, Any]:
        """See `Client.why`."""
        return self._wait(self._client.why(execution_id))

    def pause(self, execution_id: str, *, reason: str = "", by: str = "") -> Execution:
        """See `Client.pause`."""
        return self._wait(self._client.pause(execution_id, reason=reason, by=by))

    def resume(self, execution_id: str, *, reason: str = "", by: str = "") -> Execution:
        """See `Client.resume`."""
        return self._wait(self._client.resume(execution_id, reason=reason, by=by))

    def retry(self, execution_id: str, *, reason: str = "", by: str = "") -> Execution:
        """See `Client.retry`."""
        return self._wait(self._client.retry(execution_id, reason=reason, by=by))

    def skip(
        self,
        execution_id: str,
        step: str,
        value: Any = None,
        *,
        path: Sequence[int] = (),
        reason: str = "",
        by: str = "",
    ) -> Execution:
        """See `Client.skip`."""
        return self._wait(self._client.skip(execution_id, step, value, path=path, reason=reason, by=by))

    @overload
    def fork(
        self,
        execution_id: str,
        from_step: str | None = None,
        *,
        dry_run: Literal[False] = False,
        **options: Unpack[ForkOptions],
    ) -> Execution: ...
    @overload
    def fork(
        self,
        execution_id: str,
        from_step: str | None = None,
        *,
        dry_run: Literal[True],
        **options: Unpack[ForkOptions],
    ) -> ForkPreview: ...
    def fork(
        self,
        execution_id: str,
        from_step: str | None = None,
        *,
        inputs: Mapping[str, Any] | None = None,
        results: Mapping[str, Any] | None = None,
        reason: str = "",
        by: str = "",
        dry_run: bool = False,
        **how: Unpack[ForkFrom],
    ) -> Execution | ForkPreview:
        """See `Client.fork`."""
        options = ForkOptions(inputs=inputs, results=results, reason=reason, by=by, **how)
        if dry_run:
            return self._wait(self._client.fork(execution_id, from_step, dry_run=True, **options))
        return self._wait(self._client.fork(execution_id, from_step, **options))

    def at(
        self,
        execution_id: str,
        seq: Seq = "last",
        *,
        path: Sequence[int] | None = None,
        step: str | None = None,
    ) -> ExecutionSnapshot:
        """See `Client.at`."""
        return self._wait(self._client.at(execution_id, seq, path=path, step=step))

    def evaluate(
        self, execution_id: str, expression: str, *, first: bool = False, **where: Unpack[EvaluationScope]
    ) -> Evaluation:
        """See `Client.evaluate`."""
        return self._wait(self._client.evaluate(execution_id, expression, first=first, **where))

    def origin(self, execution_id: str, expression: str, **where: Unpack[EvaluationScope]) -> ValueLineage:
        """See `Client.origin`."""
        return self._wait(self._client.origin(execution_id, expression, **where))

    def bundle(self, execution_id: str, *, values: Iterable[str] = (), logs: bool = False) -> bytes:
        """See `Client.bundle`."""
        return self._wait(self._client.bundle(execution_id, values=values, logs=logs))

    def terminate(self, execution_id: str, *, reason: str = "", by: str = "") -> Execution:
        """See `Client.terminate`."""
        return self._wait(self._client.terminate(execution_id, reason=reason, by=by))

    def cancel(self, execution_id: str, *, reason: str = "") -> Execution:
        """See `Client.cancel`."""
        return self._wait(self._client.cancel(execution_id, reason=reason))

    def fetch(self, value: Any) -> Any:
        """See `Client.fetch`."""
        return self._wait(self._client.fetch(value))

    def signal(
        self,
        execution_id: str,
        name: str,
        payload: Any = None,
        *,
        key: str | None = None,
        step: str | None = None,
        path: Sequence[int] = (),
        require_path: bool = False,
    ) -> Execution:
        """See `Client.signal`."""
        return self._wait(
            self._client.signal(
                execution_id, name, payload, key=key, step=step, path=path, require_path=require_path
            )
        )

    def history(self, execution_id: str, *, after: int = 0) -> tuple[Event, ...]:
        """See `Client.history`."""
        return self._wait(self._client.history(execution_id, after=after))

    def logs(self, execution_id: str, *, step: str | None = None) -> StepLines:
        """See `Client.logs`."""
        return self._wait(self._client.logs(execution_id, step=step))

    def follow_logs(self, execution_id: str, *, step: str | None = None) -> Iterator[StepLine]:
        """See `Client.follow_logs`."""
        return self._iterate(self._client.follow_logs(execution_id, step=step))

    def events(self, execution_id: str, *, after: int = 0) -> Iterator[Event]:
        """See `Client.events`."""
        return self._iterate(self._client.events(execution_id, after=after))

    def graphql(
        self, document: str | None = None, variables: Mapping[str, Any] | None = None, **options: str | None
    ) -> GraphQLAnswer:
        """See `Client.graphql`."""
        return self._wait(self._client.graphql(document, variables, **options))

    def subscribe(
        self, document: str | None = None, variables: Mapping[str, Any] | None = None, **options: str | None
    ) -> Iterator[GraphQLAnswer]:
        """See `Client.subscribe`."""
        return self._iterate(self._client.subscribe(document, variables, **options), buffered_max=1)

    def _iterate(self, source: AsyncIterator[T], *, buffered_max: int = sys.maxsize) -> Iterator[T]:
        """Turn an async iterator into a blocking one. The source waits if over `buffered_max` items are unread."""
        queue: SimpleQueue[T | BaseException | None] = SimpleQueue()
        buffer_slots = asyncio.Semaphore(buffered_max)

        async def feed() -> None:
            try:
                async for item in source:
                    queue.put(item)
                    await buffer_slots.acquire()
            except BaseException as error:
                queue.put(error)
                raise
            queue.put(None)

        feeding = asyncio.run_coroutine_threadsafe(feed(), self._loop)
        try:
            while (item := queue.get()) is not None:
                if isinstance(item, BaseException):
                    raise item
                if not self._loop.is_closed():
                    self._loop.call_soon_threadsafe(buffer_slots.release)
                yield item
        finally:
            if not self._loop.is_closed():
                feeding.cancel()

    def batch(
        self, starts: Iterable[Start | Payload], *, wait_s: float = 0.0
    ) -> Sequence[Execution | ApiError]:
        """See `Client.batch`."""
        return self._wait(self._client.batch(starts, wait_s=wait_s))

    def register_workflow(self, workflow: Mapping[str, Any] | str | bytes, **options: Any) -> Workflow:
        """See `Client.register_workflow`."""
        return self._wait(self._client.register_workflow(workflow, **options))

    def get_workflow(self, workflow_id: str, *, version: VersionPin = None) -> Workflow:
        """See `Client.get_workflow`."""
        return self._wait(self._client.get_workflow(workflow_id, version=version))

    def list_workflows(self, **filters: Any) -> tuple[tuple[Workflow, ...], str | None]:
        """See `Client.list_workflows`."""
        return self._wait(self._client.list_workflows(**filters))

    def list_workflow_versions(
        self, workflow_id: str, **options: Any
    ) -> tuple[tuple[Workflow, ...], int | None]:
        """See `Client.list_workflow_versions`."""
        return self._wait(self._client.list_workflow_versions(workflow_id, **options))

    def delete_workflow(self, workflow_id: str) -> None:
        """See `Client.delete_workflow`."""
        self._wait(self._client.delete_workflow(workflow_id))

    def validate(
        self, workflow: Mapping[str, Any] | str | bytes, *, cluster: bool = False
    ) -> Mapping[str, Any]:
        """See `Client.validate`."""
        return self._wait(self._client.validate(workflow, cluster=cluster))

    def import_workflow(
        self, content: bytes, *, name: str = "", engine: str | None = None
    ) -> Mapping[str, Any]:
        """See `Client.import_workflow`."""
        return self._wait(self._client.import_workflow(content, name=name, engine=engine))

    def status(self) -> Mapping[str, Any]:
        """See `Client.status`."""
        return self._wait(self._client.status())

    def sbom(self) -> Mapping[str, Any]:
        """See `Client.sbom`."""
        return self._wait(self._client.sbom())
