"""A small engine in memory, and what it answers to questions, for tests of the API's own rules.

A step of type `number` gives its value, `text_input` its text, any other type its `data`; a step of type `hold` keeps
the execution running until `finish(execution_id)`. Set `fail_with` to have every call refuse.
"""

from __future__ import annotations

import asyncio
import hashlib
import inspect
import json
import time
from collections.abc import AsyncIterator, Callable, Sequence
from typing import Any

import msgspec

from node.api.questions import (
    DeleteWorkflow,
    GetWorkflow,
    ListExecutions,
    ListWorkflows,
    RegisterWorkflow,
    Signal,
)
from node.cluster.questions import A, Change, Question
from node.coordinator.engine import (
    TERMINAL,
    ExecutionEvent,
    ExecutionSummary,
    ExecutionView,
    Freshness,
    LeaderStats,
    Page,
    SignalView,
    StartRequest,
    StepView,
    WorkflowView,
)
from node.coordinator.leader.needs import Need, Room, Work
from node.coordinator.operations import BreakerView, Operation, QueueDemand, QueueView, Reason, Terminate, Why
from node.errors import Conflict, NotFound, Overloaded, Problem, RequestInvalid, ThaiyyalError
from node.features.executions.questions import GetHistory, GetWithInputs, WithInputs
from node.features.original.questions import NamedClients, SetNamedClient
from node.features.queues.questions import (
    ForceBreaker,
    GetDemand,
    GetWork,
    ListBreakers,
    ListQueues,
    PauseQueue,
)
from node.features.steering.questions import Cancel, ExplainExecution, Operate
from tests.api_leader import MemoryLeader
from tests.api_letters import MemoryLetters
from workflow.codec import encode
from workflow.messages import Size, StepError
from workflow.values import from_json


class MemoryEngine:
    """Owned by one test; nothing is durable."""

    def __init__(self, leader: MemoryLeader) -> None:
        """`leader`: answers what is none of `answers`."""
        self.executions: dict[str, ExecutionView] = {}
        self.logs: dict[str, list[ExecutionEvent]] = {}
        self.workflows: dict[str, list[WorkflowView]] = {}
        self.keys: dict[str, str] = {}
        self.requests: list[StartRequest] = []
        self.calls = 0
        self.refuses_waiting = False
        self.signals: list[tuple[str, str, bytes, str]] = []
        self.breaker = BreakerView(
            id="ab",
            tenant="t",
            step_type="http",
            destination="h:443",
            state="open",
            since=1.0,
            until=11.0,
            calls=20,
        )
        self.paused: dict[str, dict[str, Any]] = {}
        self.operations: list[tuple[str, Operation, str]] = []
        self.fail_with: ThaiyyalError | BaseException | None = None
        self.facts: dict[str, Any] = {"executions_live": 0, "raft": {"term": 3}}
        self.clients: dict[str, bytes] = {}
        self.stale_reads = 0
        self.replica: Freshness | None = Freshness(applied_index=7, age_s=0.25)
        self.leader = LeaderStats(leader_id="n1", term=3, stats={"executions_live": 0})
        self.letters = MemoryLetters()
        self._changed = asyncio.Condition()
        self._leader = leader
        self.answers: dict[type, Callable[[Any], Any]] = {
            ListExecutions: self._list,
            GetHistory: self._history,
            GetWithInputs: self._with_inputs,
            ExplainExecution: self._why,
            Cancel: self._cancel,
            Signal: self._signal,
            Operate: self._operate,
            ListQueues: self._queues,
            GetDemand: self._demand,
            GetWork: self._work,
            PauseQueue: self._pause_queue,
            ListBreakers: lambda asked: [self.breaker],
            ForceBreaker: self._force_breaker,
            RegisterWorkflow: self._register,
            GetWorkflow: lambda asked: self._workflow(asked.workflow_id, asked.version),
            ListWorkflows: self._list_workflows,
            DeleteWorkflow: self._delete_workflow,
            SetNamedClient: self._set_named_client,
            NamedClients: lambda asked: self.clients,
            **self.letters.answers(),
        }

    def _check(self) -> None:
        if self.fail_with is not None:
            raise self.fail_with

    async def ask(self, question: Question[A] | Change[A], *, stale: bool = False) -> A:
        """See `node.cluster.questions.Ask`."""
        self._check()
        self.stale_reads += stale
        if type(question) not in self.answers:
            return await self._leader.ask(question)
        answer = self.answers[type(question)](question)
        found: A = await answer if inspect.isawaitable(answer) else answer
        return found

    async def start(
        self, requests: Sequence[StartRequest], *, wait_s: float = 0.0
    ) -> list[ExecutionView | ThaiyyalError]:
        self._check()
        self.calls += 1
        if wait_s and self.refuses_waiting:
            return [Overloaded("clients wait", limit="clients_waiting_min", retry_after_s=1.0)]
        answers: list[ExecutionView | ThaiyyalError] = []
        for request in requests:
            self.requests.append(request)
            try:
                answers.append(self._start_one(request))
            except ThaiyyalError as error:
                answers.append(error)
        if wait_s:
            answers = [
                answer if isinstance(answer, ThaiyyalError) else await self.get(answer.id, wait_s=wait_s)
                for answer in answers
            ]
        return answers

    async def _with_inputs(self, asked: GetWithInputs) -> WithInputs:
        inputs = {request.execution_id: request.inputs for request in self.requests}
        return WithInputs(
            await self.get(asked.execution_id, steps=asked.steps), inputs.get(asked.execution_id)
        )

    def _start_one(self, request: StartRequest) -> ExecutionView:
        if request.idempotency_key in self.keys:
            return msgspec.structs.replace(
                self.executions[self.keys[request.idempotency_key or ""]], deduplicated=True
            )
        payload = request.workflow
        if request.workflow_id is not None:
            payload = self._workflow(request.workflow_id, request.version).payload
        try:
            document = json.loads(payload or b"{}")
            nodes = document.get("nodes") or []
            if not isinstance(nodes, list):
                raise ValueError("json: cannot unmarshal number into Go struct field Payload.nodes")
        except (ValueError, AttributeError) as error:
            text = f"failed to parse payload: {error}"
            raise RequestInvalid(text, code="workflow_invalid", problems=[Problem("", text)]) from None
        results = {node["id"]: _result(node) for node in nodes if node.get("type") != "hold"}
        failed = [node for node in nodes if node.get("type") == "explode"]
        held = any(node.get("type") == "hold" for node in nodes)
        now = time.time()
        view = ExecutionView(
            id=request.execution_id,
            workflow_id=request.workflow_id or document.get("workflow_id", ""),
            workflow_version=request.version,
            status="running" if held else "failed" if failed else "completed",
            created_at=now,
            started_at=now,
            finished_at=None if held else now,
            node_results={key: encode(value) for key, value in results.items()},
            final_output=None if held or not results else encode(list(results.values())[-1]),
            error=StepError("step_failed", "error executing node x: boom", "x") if failed else None,
            priority=request.priority,
            tags=request.tags,
            steps_total=len(nodes),
            steps_done=len(results),
            steps=[StepView(id=node["id"], type=node.get("type", ""), status="completed") for node in nodes],
        )
        self.executions[view.id] = view
        self.logs[view.id] = [ExecutionEvent(seq=1, time=now, type="execution_accepted")]
        if not held:
            self.logs[view.id].append(ExecutionEvent(seq=2, time=now, type=f"execution_{view.status}"))
        if request.idempotency_key:
            self.keys[request.idempotency_key] = view.id
        return view

    async def finish(self, execution_id: str, status: str = "completed") -> None:
        """End an execution that a `hold` keeps running."""
        async with self._changed:
            view = self.executions[execution_id]
            self.executions[execution_id] = msgspec.structs.replace(
                view, status=status, finished_at=time.time()
            )
            log = self.logs[execution_id]
            log.append(ExecutionEvent(seq=len(log) + 1, time=time.time(), type=f"execution_{status}"))
            self._changed.notify_all()

    async def get(
        self, execution_id: str, *, steps: bool = False, wait_s: float = 0.0, stale: bool = False
    ) -> ExecutionView:
        self._check()
        self.stale_reads += stale
        if execution_id not in self.executions:
            raise NotFound(f"no execution has the id {execution_id!r}")
        if wait_s:
            try:
                async with asyncio.timeout(wait_s), self._changed:
                    await self._changed.wait_for(lambda: self.executions[execution_id].status in TERMINAL)
            except TimeoutError:
                pass
        view = self.executions[execution_id]
        return view if steps else msgspec.structs.replace(view, steps=None)

    def _list(self, asked: ListExecutions) -> Page:
        chosen = [
            view
            for view in sorted(self.executions.values(), key=lambda view: view.id, reverse=True)
            if asked.status in (None, view.status)
            and asked.workflow in (None, view.workflow_id)
            and (asked.tag is None or view.tags.get(asked.tag[0]) == asked.tag[1])
            and (asked.text is None or asked.text in f"{view.id} {view.workflow_id}")
            and (asked.since is None or view.created_at >= asked.since)
            and (asked.until is None or view.created_at < asked.until)
            and (asked.cursor is None or view.id < asked.cursor)
        ]
        items = [
            ExecutionSummary(
                id=view.id,
                workflow_id=view.workflow_id,
                status=view.status,
                created_at=view.created_at,
                started_at=view.started_at,
                finished_at=view.finished_at,
                tags=view.tags,
            )
            for view in chosen[: asked.limit]
        ]
        return Page(items=items, cursor=items[-1].id if len(chosen) > asked.limit else None)

    async def _history(self, asked: GetHistory) -> list[ExecutionEvent]:
        await self.get(asked.execution_id)
        return [event for event in self.logs[asked.execution_id] if event.seq > asked.after][: asked.limit]

    async def events(self, execution_id: str, *, after: int = 0) -> AsyncIterator[ExecutionEvent]:
        position = after
        while True:
            async with self._changed:
                while len(self.logs[execution_id]) <= position and not self._ended(execution_id):
                    await self._changed.wait()
            fresh = self.logs[execution_id][position:]
            for event in fresh:
                yield event
                position = event.seq
            if self._ended(execution_id) and position >= len(self.logs[execution_id]):
                return

    def _ended(self, execution_id: str) -> bool:
        return self.executions[execution_id].status in TERMINAL

    async def _cancel(self, asked: Cancel) -> ExecutionView:
        view = await self.get(asked.execution_id)
        if view.status in TERMINAL and view.status != "cancelled":
            raise Conflict(f"execution {view.id} is {view.status} already")
        await self.finish(view.id, "cancelled")
        return self.executions[view.id]

    def _queues(self, asked: object) -> list[QueueView]:
        return [
            QueueView(name=name, waiting=1, workers=2, slots=4, **paused)
            for name, paused in self.paused.items()
        ]

    def _work(self, asked: GetWork) -> Work:
        size = Size(1000, 2**30, (("gpu", 1),))
        need = Need(
            queue="default",
            labels={},
            size=size,
            is_steady=True,
            needs_walls=False,
            running=1,
            waiting=2,
            load=2,
        )
        room = Room(
            id="n1", labels={}, queues=None, slots=2, offer=size, held=None, has_walls=True, takes_tasks=True
        )
        return Work([need], [room])

    def _demand(self, asked: GetDemand) -> list[QueueDemand]:
        def of(name: str) -> QueueDemand:
            return QueueDemand(
                name=name,
                backlog=30,
                oldest_age_s=1.5,
                drain_per_s=4.0,
                load=7.0,
                slots=6,
                slots_busy=6.0,
                slots_voters=2,
                workers=2,
            )

        return [of(name) for name in ("", "default", *([asked.queue] if asked.queue is not None else []))]

    def _pause_queue(self, asked: PauseQueue) -> list[QueueView]:
        if not asked.on and self.paused.pop(asked.queue, None) is None:
            raise Conflict(f"queue {asked.queue} is not paused")
        if asked.on:
            by, reason = asked.by, asked.reason
            self.paused[asked.queue] = {"paused_since": time.time(), "paused_by": by, "reason": reason}
        return self._queues(asked)

    def _force_breaker(self, asked: ForceBreaker) -> list[BreakerView]:
        if asked.id != self.breaker.id:
            raise NotFound(f"no breaker {asked.id} is open, forced or counting calls")
        shown: Any = "closed" if asked.state == "auto" else asked.state
        self.breaker = msgspec.structs.replace(
            self.breaker, state=shown, forced=asked.state != "auto", by=asked.by, reason=asked.reason
        )
        return [self.breaker]

    async def _why(self, asked: ExplainExecution) -> Why:
        view = await self.get(asked.execution_id)
        reason = Reason(step="a", code="signal", text="waiting", since=time.time(), to_change="send it")
        return Why(execution_id=view.id, status=view.status, text="under way", reasons=[reason])

    async def _operate(self, asked: Operate) -> ExecutionView:
        view = await self.get(asked.execution_id)
        if view.status in TERMINAL:
            raise Conflict(f"execution {view.id} is {view.status} already")
        self.operations.append((view.id, asked.operation, asked.key))
        if isinstance(asked.operation, Terminate):
            await self.finish(view.id, "terminated")
            return self.executions[view.id]
        return view

    async def _signal(self, asked: Signal) -> ExecutionView:
        view = await self.get(asked.execution_id)
        if view.status in TERMINAL:
            raise Conflict(f"execution {view.id} is {view.status} already")
        self.signals.append((view.id, asked.name, asked.payload, asked.key))
        is_taken = asked.name == "go"
        return msgspec.structs.replace(view, signal=SignalView(is_taken, [] if is_taken else ["go"]))

    def _register(self, asked: RegisterWorkflow) -> WorkflowView:
        digest = hashlib.sha256(asked.payload).hexdigest()
        versions = self.workflows.setdefault(asked.workflow_id, [])
        for view in versions:
            if view.hash == digest:
                return view
        view = WorkflowView(
            id=asked.workflow_id,
            version=len(versions) + 1,
            name=asked.name,
            description=asked.description,
            hash=digest,
            created_at=time.time(),
            payload=asked.payload,
        )
        versions.append(view)
        return view

    def _workflow(self, workflow_id: str, version: int | None) -> WorkflowView:
        versions = self.workflows.get(workflow_id)
        if not versions or (version is not None and version > len(versions)):
            raise NotFound(f"no workflow {workflow_id!r} is registered")
        return versions[-1 if version is None else version - 1]

    def _list_workflows(self, asked: ListWorkflows) -> tuple[list[WorkflowView], str | None]:
        ids = sorted(key for key in self.workflows if asked.cursor is None or key > asked.cursor)
        more = ids[asked.limit - 1] if len(ids) > asked.limit else None
        return [self.workflows[key][-1] for key in ids[: asked.limit]], more

    def _delete_workflow(self, asked: DeleteWorkflow) -> None:
        self._workflow(asked.workflow_id, None)
        del self.workflows[asked.workflow_id]

    def _set_named_client(self, asked: SetNamedClient) -> None:
        if asked.name in self.clients:
            raise Conflict(f"there is a client {asked.name!r}")
        self.clients[asked.name] = asked.spec

    def freshness(self) -> Freshness | None:
        return self.replica

    async def leader_stats(self) -> LeaderStats:
        return self.leader

    def stats(self) -> dict[str, Any]:
        return self.facts


def _result(node: dict[str, Any]) -> Any:
    data = node.get("data") or {}
    match node.get("type"):
        case "number":
            return from_json(data.get("value"))
        case "text_input":
            return data.get("text")
    return from_json(data)
