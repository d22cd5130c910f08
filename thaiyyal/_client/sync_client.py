"""The blocking `SyncClient`, which runs a `Client` in a background thread."""

from __future__ import annotations

import asyncio
import os
import sys
import threading
from collections.abc import AsyncIterator, Coroutine, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from queue import SimpleQueue
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, TypeVar, Unpack, overload

from thaiyyal._client.async_client import Client
from thaiyyal._client.sub_apis import SubApiAlias, sync_sub_api
from thaiyyal._transport.connection import DEFAULT_ADDRESS, RetrySettings
from thaiyyal.api.approvals.change_requests import WhenHeld
from thaiyyal.api.executions.forks import ForkFrom, ForkOptions, ForkPreview
from thaiyyal.api.executions.starts import Payload, Start
from thaiyyal.api.executions.step_logs import StepLine, StepLines
from thaiyyal.api.graphql.calls import GraphQLAnswer
from thaiyyal.api.workflows.names import VersionPin
from thaiyyal.errors import ApiError
from thaiyyal.models import Event, Execution, Page, Workflow

if TYPE_CHECKING:
    from thaiyyal._transport.pending import PendingRequest
    from thaiyyal.api.access.control import SyncAccess
    from thaiyyal.api.access.sso import SyncLogins
    from thaiyyal.api.analytics.queries import SyncAnalytics
    from thaiyyal.api.approvals.decisions import SyncDecisions
    from thaiyyal.api.audit.compliance import SyncCompliance
    from thaiyyal.api.audit.log import SyncAudit
    from thaiyyal.api.cluster import SyncCluster
    from thaiyyal.api.cost import SyncCost
    from thaiyyal.api.dead_letters import SyncDeadLetters
    from thaiyyal.api.debugging.breakpoints import SyncBreakpoints
    from thaiyyal.api.debugging.time_travel import (
        Evaluation,
        EvaluationScope,
        ExecutionSnapshot,
        Seq,
        ValueLineage,
    )
    from thaiyyal.api.editor.drafts import SyncDrafts
    from thaiyyal.api.editor.test_runs import SyncTestRuns
    from thaiyyal.api.integrations.connections import SyncConnections
    from thaiyyal.api.integrations.packages import SyncPackages
    from thaiyyal.api.kv import SyncValues
    from thaiyyal.api.optimizer import SyncOptimizer
    from thaiyyal.api.privacy.classification import SyncClassification
    from thaiyyal.api.privacy.erasure import SyncErasure
    from thaiyyal.api.privacy.subject_requests import SyncSubjectRequests
    from thaiyyal.api.regions import SyncRegions
    from thaiyyal.api.templates.calls import SyncTemplates
    from thaiyyal.api.templates.catalogues import SyncCatalogues
    from thaiyyal.api.triggers.schedules import SyncCalendars, SyncSchedules
    from thaiyyal.api.workflows.migrations import SyncMigrations
    from thaiyyal.api.workflows.releases import SyncReleases

T = TypeVar("T")


class SyncClient:
    """The blocking client, for programs without asyncio. Use it in a `with` block, or call `close()`.

    It runs an event loop in its own thread, and can be used from several threads.
    """

    cluster: cached_property[SyncCluster] = sync_sub_api("cluster", "SyncCluster", "cluster")
    access: cached_property[SyncAccess] = sync_sub_api("access.control", "SyncAccess", "access")
    logins: cached_property[SyncLogins] = sync_sub_api("access.sso", "SyncLogins", "logins")
    approvals: cached_property[SyncDecisions] = sync_sub_api(
        "approvals.decisions", "SyncDecisions", "approvals"
    )
    dead_letters: cached_property[SyncDeadLetters] = sync_sub_api(
        "dead_letters", "SyncDeadLetters", "dead_letters"
    )
    regions: cached_property[SyncRegions] = sync_sub_api("regions", "SyncRegions", "regions")
    breakpoints: cached_property[SyncBreakpoints] = sync_sub_api(
        "debugging.breakpoints", "SyncBreakpoints", "breakpoints"
    )
    releases: cached_property[SyncReleases] = sync_sub_api("workflows.releases", "SyncReleases", "releases")
    migrations: cached_property[SyncMigrations] = sync_sub_api(
        "workflows.migrations", "SyncMigrations", "migrations"
    )
    connections: cached_property[SyncConnections] = sync_sub_api(
        "integrations.connections", "SyncConnections", "connections"
    )
    packages: cached_property[SyncPackages] = sync_sub_api(
        "integrations.packages", "SyncPackages", "packages"
    )
    catalogues: cached_property[SyncCatalogues] = sync_sub_api(
        "templates.catalogues", "SyncCatalogues", "catalogues"
    )
    drafts: cached_property[SyncDrafts] = sync_sub_api("editor.drafts", "SyncDrafts", "drafts")
    classification: cached_property[SyncClassification] = sync_sub_api(
        "privacy.classification", "SyncClassification", "classification"
    )
    erasure: cached_property[SyncErasure] = sync_sub_api("privacy.erasure", "SyncErasure", "erasure")
    kv: cached_property[SyncValues] = sync_sub_api("kv", "SyncValues", "kv")
    subject_requests: cached_property[SyncSubjectRequests] = sync_sub_api(
        "privacy.subject_requests", "SyncSubjectRequests", "subject_requests"
    )
    test_runs: cached_property[SyncTestRuns] = sync_sub_api("editor.test_runs", "SyncTestRuns", "test_runs")
    templates: cached_property[SyncTemplates] = sync_sub_api("templates.calls", "SyncTemplates", "templates")
    schedules: cached_property[SyncSchedules] = sync_sub_api(
        "triggers.schedules", "SyncSchedules", "schedules"
    )
    calendars: cached_property[SyncCalendars] = sync_sub_api(
        "triggers.schedules", "SyncCalendars", "calendars"
    )
    audit: cached_property[SyncAudit] = sync_sub_api("audit.log", "SyncAudit", "audit")
    compliance: cached_property[SyncCompliance] = sync_sub_api(
        "audit.compliance", "SyncCompliance", "compliance"
    )
    analytics: cached_property[SyncAnalytics] = sync_sub_api(
        "analytics.queries", "SyncAnalytics", "analytics"
    )
    cost: cached_property[SyncCost] = sync_sub_api("cost", "SyncCost", "cost")
    optimizer: cached_property[SyncOptimizer] = sync_sub_api("optimizer", "SyncOptimizer", "optimizer")

    # The names that earlier releases used.
    values = SubApiAlias(kv)
    decisions = SubApiAlias(approvals)
    marks = SubApiAlias(classification)
    people = SubApiAlias(subject_requests)
    trials = SubApiAlias(test_runs)
    optimizing = SubApiAlias(optimizer)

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
