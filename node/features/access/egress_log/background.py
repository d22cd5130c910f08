"""Listens at the door of this node. Uses go to the leader; a refusal is also a line of its attempt, a record of the
audit log and a number. Secrets are taken out of each name first; where a tenant's values are sealed, names are too."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections import Counter
from collections.abc import Callable
from typing import Any, Final, Self
from weakref import WeakKeyDictionary

from msgspec.structs import replace

from node.authorization.evaluator import INLINE_WORKFLOW
from node.caller import Caller
from node.cluster.background import BackgroundService, NodeContext
from node.coordinator.state.audit.audit_records import ReportedCall, clean
from node.errors import ThaiyyalError
from node.features.access.egress_log.buffer import EgressBuffer, EgressKey, EgressStats
from node.features.access.egress_log.queries import ReportEgress
from node.features.access.egress_log.state import (
    EGRESS_LOG,
    LEVEL,
    OTHERS,
    RETENTION_S,
    EgressObservation,
    PruneEgressLog,
    name_chars_max,
    observations_max,
)
from node.features.access.egress_log.suggestions import NO_PORT, redact_secrets, suggest_fix
from node.language.messages import try_number_of
from node.worker.broker.access_broker import AccessEvent, AccessSession, StepRefused, refusal_text
from node.worker.messages import LogLine

log = logging.getLogger(__name__)

REPEATS_INTERVAL_S: Final = 60.0
"""Repetitions are told in one go."""
PAUSE_S: Final = 0.2
"""After each report: what is new meanwhile goes together."""
RETRY_S: Final = 2.0
FLUSH_TIMEOUT_S: Final = 2.0
"""Who asks this node waits so long for what it has seen itself."""
DRAIN_S: Final = 0.5
PRUNE_INTERVAL_S: Final = 3600.0
PORT_WAIT_S: Final = 0.25
"""For the runner to say at which port a name was wanted, that the resolver has refused."""
refusal_lines_max: Final = 20
"""Of one attempt."""
audited_max: Final = 20
"""Refusals of steps that a node records one by one in a minute; the rest is counted, for as many steps."""
_EXECUTIONS_MAX: Final = 10_000


class EgressLogRecorder(BackgroundService):
    """Owner of what this node has seen."""

    @classmethod
    def of(cls, node: NodeContext) -> Self:
        """See Part."""
        service = cls(node)
        node.access_broker.listen(service.on_access)
        node.access_broker.listen_for_failures(service.on_failure)
        return service

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._loop = asyncio.get_running_loop()
        self._buffer = EgressBuffer()
        self._wake = asyncio.Event()
        self._flushed = asyncio.Event()  # all that was due
        self._flushed.set()
        self._refused: WeakKeyDictionary[AccessSession, list[str]] = WeakKeyDictionary()
        self._in_executions: set[tuple[str, EgressKey]] = set()
        self._audit_budget = audited_max
        self._unaudited: Counter[tuple[str, str, str]] = Counter()  # by tenant, who, action
        self._refused_total: Counter[str] = Counter()

    def figures(self) -> dict[str, Any]:
        """See Part."""
        return {"refused_total": dict(self._refused_total)}

    # ---- from the door ----------------------------------------------------------------------------------------

    def on_access(self, use: AccessEvent) -> None:
        """See Door.listen."""
        if use.action != "connect" or ":" in use.resource:
            self._record(use)
            return
        waiting = [use._replace(resource=use.resource + NO_PORT)]

        def record_unless_port_known() -> None:
            host = f"{use.resource}:"
            if waiting and not any(each.startswith(host) for each in self._refused.get(use.session, ())):
                self._record(waiting.pop())

        self._loop.call_later(PORT_WAIT_S, record_unless_port_known)
        use.session.at_end(record_unless_port_known)

    def on_failure(self, visit: AccessSession, step: str, text: str) -> None:
        """See Door.listen_for_failures: only a line, since no rule has a part in it."""
        execution_id, segment, path, attempt = visit.key
        with contextlib.suppress(ThaiyyalError):  # the keys of its tenant cannot be had here
            encryptor = self._node.vault.encryptor(visit.tenant)
            text = redact_secrets(text, self._secrets_of(visit))
            text = text if encryptor is None else encryptor.encrypt_text(text)
            self._node.write_step_logs(
                [
                    LogLine(
                        text,
                        "stderr",
                        0,
                        execution_id or None,
                        segment,
                        path,
                        try_number_of(attempt),
                        {},
                        step,
                    )
                ]
            )

    def _record(self, use: AccessEvent) -> None:
        visit, is_refused = use.session, use.verdict.answer != "yes"
        access = EgressKey(
            visit.tenant,
            visit.workflow or INLINE_WORKFLOW.name,
            use.step,
            use.action,
            is_refused,
            use.resource,
        )
        try:
            if not self._buffer.knows(access):
                access = access._replace(thing=self._redact(use, use.resource))
            if problem := use.verdict.problem:
                use = use._replace(verdict=replace(use.verdict, problem=self._redact(use, problem)))
            stats = EgressStats(1, self._loop.time(), use.verdict.rules, use.verdict.problem, visit.key[0])
            is_new = self._buffer.add(access, stats)
            if self._buffer.has_due:
                self._send_soon()
            if is_refused:
                self._refused_total[use.action] += 1
                self._report_denial(use, access, is_new=is_new)
        except ThaiyyalError as error:  # the keys of its tenant cannot be had here
            log.debug("a use is not kept", extra={"event": "reach.not_kept", "error": error.message})

    def _secrets_of(self, visit: AccessSession) -> list[tuple[str, Any]]:
        return [*visit.fetched_secrets, *self._node.vault.secrets(visit.tenant, visit.kind.secrets).items()]

    def _redact(self, use: AccessEvent, text: str) -> str:
        secrets = self._secrets_of(use.session)
        if use.action in ("secret", "use"):  # the name of one is often made of the name of its database
            secrets = [(name, value) for name, value in secrets if value == use.resource]
        return redact_secrets(text, secrets)

    def _report_denial(self, use: AccessEvent, access: EgressKey, *, is_new: bool) -> None:
        encryptor = self._node.vault.encryptor(access.tenant)
        resources = self._refused.setdefault(use.session, [])
        resources.append(use.resource)
        if len(resources) <= refusal_lines_max:
            self._node.write_step_logs(
                [self._line(use, access, str if encryptor is None else encryptor.encrypt_text)]
            )
        who = clean(f"step:{use.session.name(use.step)}")
        if is_new and self._audit_budget:
            self._audit_budget -= 1
            self._audit(access.tenant, who, use.action, access.thing if encryptor is None else "(sealed)", 1)
            return
        key = access.tenant, who, use.action
        has_capacity = key in self._unaudited or len(self._unaudited) < audited_max
        self._unaudited[key if has_capacity else (access.tenant, "several steps", use.action)] += 1

    def _line(self, use: AccessEvent, access: EgressKey, encrypt: Callable[[str], str]) -> LogLine:
        execution_id, segment, path, attempt = use.session.key
        who, rules = use.session.name(use.step), use.verdict.rules
        if len(self._in_executions) >= _EXECUTIONS_MAX:
            self._in_executions.clear()
        is_first = (execution_id, access) not in self._in_executions
        self._in_executions.add((execution_id, access))
        refusal = {
            "action": use.action,
            "thing": encrypt(access.thing),
            "rules": list(rules),
            "to_change": encrypt(suggest_fix(who, use.action, access.thing, use.verdict)),
        }
        text = encrypt(refusal_text(who, use.action, access.thing, use.verdict))
        return LogLine(
            text,
            "stderr",
            0,
            execution_id or None,
            segment,
            path,
            try_number_of(attempt),
            {},
            use.step,
            refusal if is_first else None,
        )

    def _audit(self, tenant: str, who: str, action: str, resource: str, count: int) -> None:
        self._node.report_audit_event(
            ReportedCall(Caller(who, tenant, "", "step"), action, resource, StepRefused.code, count)
        )

    def _flush_audit_counts(self) -> None:
        counted, self._unaudited, self._audit_budget = self._unaudited, Counter(), audited_max
        for (tenant, who, action), count in counted.items():
            self._audit(tenant, who, action, "", count)

    # ---- to the leader ----------------------------------------------------------------------------------------

    async def run(self) -> None:
        """See Part."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._run_periodic(), name="reach: now and then")
            while True:
                await self._wake.wait()
                self._wake.clear()
                is_sent = await self._send()
                if not is_sent:
                    self._wake.set()
                elif not self._wake.is_set():
                    self._flushed.set()
                await asyncio.sleep(PAUSE_S if is_sent else RETRY_S)

    async def _run_periodic(self) -> None:
        pruned_at = self._loop.time()
        while True:
            await asyncio.sleep(REPEATS_INTERVAL_S)
            self._flush_audit_counts()
            self._buffer.make_due()
            self._send_soon()
            if self._loop.time() - pruned_at > PRUNE_INTERVAL_S:
                pruned_at = self._loop.time()
                await self._prune()

    async def _prune(self) -> None:
        leader = self._node.coordinator
        with contextlib.suppress(ThaiyyalError):
            while leader is not None and leader.is_leading:
                if not EGRESS_LOG.of(leader.state).expired_keys(
                    leader.cluster_clock.now() - REPEATS_INTERVAL_S
                ):
                    return
                await leader.propose(PruneEgressLog())

    async def _send(self) -> bool:
        """All that is due. It waits here until the cluster has the level for it."""
        while self._node.level() >= LEVEL and (batch := self._buffer.take()):
            try:
                await self._node.call_leader(ReportEgress(self._observations(batch)))
            except ThaiyyalError as error:
                log.debug("uses were not taken", extra={"event": "reach.not_taken", "error": error.message})
                self._buffer.requeue(batch)
                return False
            if len(batch) < observations_max:
                return True
        return not self._buffer.has_due

    def _send_soon(self) -> None:
        self._flushed.clear()
        self._wake.set()

    def _observations(self, batch: dict[EgressKey, EgressStats]) -> list[EgressObservation]:
        found = []
        for access, stats in batch.items():
            try:
                encryptor = None if access.thing == OTHERS else self._node.vault.encryptor(access.tenant)
            except ThaiyyalError:
                continue
            resource_key = access.thing if encryptor is None else encryptor.hash_text("reach", access.thing)
            texts = access.thing, "" if access.thing == OTHERS else stats.problem[:name_chars_max]
            resource, problem = texts if encryptor is None else map(encryptor.encrypt_text, texts)
            rules = tuple(rule[:name_chars_max] for rule in stats.rules[:3])
            ago_s = min(self._loop.time() - stats.at, RETENTION_S)
            found.append(
                EgressObservation(
                    *access[:5],
                    resource_key,
                    resource,
                    rules,
                    problem,
                    ago_s,
                    stats.count,
                    stats.execution_id,
                )
            )
        return found

    async def flush(self, timeout_s: float = FLUSH_TIMEOUT_S) -> None:
        """Until the leader knows what this node has seen, or for a moment."""
        self._buffer.make_due()
        if self._buffer.has_due:
            self._send_soon()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._flushed.wait()

    async def drain(self) -> None:
        """See Part."""
        self._flush_audit_counts()
        if self._node.level() >= LEVEL:
            await self.flush(DRAIN_S)
