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

from node.caller import Caller
from node.cluster.background import Around, Part
from node.coordinator.state.audit_records import Reported, clean
from node.errors import ThaiyyalError
from node.features.reach.questions import NoteReach
from node.features.reach.state import (
    KEEP_S,
    LEVEL,
    OTHERS,
    REACHED,
    ForgetReached,
    Sighting,
    name_chars_max,
    sightings_max,
)
from node.features.reach.tally import Seen, Tally, What
from node.features.reach.wording import NO_PORT, to_change, without_secrets
from node.rights.judge import SENT_ALONG
from node.worker.door import StepRefused, Use, Visit, refusal_text
from node.worker.messages import LogLine
from workflow.messages import try_of

log = logging.getLogger(__name__)

AGAIN_EVERY_S: Final = 60.0
"""Repetitions are told in one go."""
PAUSE_S: Final = 0.2
"""After each report: what is new meanwhile goes together."""
RETRY_S: Final = 2.0
SETTLE_S: Final = 2.0
"""Who asks this node waits so long for what it has seen itself."""
DRAIN_S: Final = 0.5
FORGET_EVERY_S: Final = 3600.0
PORT_WAIT_S: Final = 0.25
"""For the runner to say at which port a name was wanted, that the resolver has refused."""
refusal_lines_max: Final = 20
"""Of one attempt."""
audited_max: Final = 20
"""Refusals of steps that a node records one by one in a minute; the rest is counted, for as many steps."""
_EXECUTIONS_MAX: Final = 10_000


class ReachKeeper(Part):
    """Owner of what this node has seen."""

    @classmethod
    def of(cls, node: Around) -> Self:
        """See Part."""
        made = cls(node)
        node.door.listen(made.hear)
        node.door.listen_for_failures(made.hear_failure)
        return made

    def __init__(self, node: Around) -> None:
        self._node = node
        self._loop = asyncio.get_running_loop()
        self._tally = Tally()
        self._wake = asyncio.Event()
        self._told = asyncio.Event()  # all that was due
        self._told.set()
        self._refused: WeakKeyDictionary[Visit, list[str]] = WeakKeyDictionary()
        self._in_executions: set[tuple[str, What]] = set()
        self._audit_room = audited_max
        self._unaudited: Counter[tuple[str, str, str]] = Counter()  # by tenant, who, action
        self._refused_total: Counter[str] = Counter()

    def figures(self) -> dict[str, Any]:
        """See Part."""
        return {"refused_total": dict(self._refused_total)}

    # ---- from the door ----------------------------------------------------------------------------------------

    def hear(self, use: Use) -> None:
        """See Door.listen."""
        if use.action != "connect" or ":" in use.thing:
            self._take(use)
            return
        waiting = [use._replace(thing=use.thing + NO_PORT)]

        def unless_better_known() -> None:
            host = f"{use.thing}:"
            if waiting and not any(each.startswith(host) for each in self._refused.get(use.visit, ())):
                self._take(waiting.pop())

        self._loop.call_later(PORT_WAIT_S, unless_better_known)
        use.visit.at_end(unless_better_known)

    def hear_failure(self, visit: Visit, step: str, text: str) -> None:
        """See Door.listen_for_failures: only a line, since no rule has a part in it."""
        execution_id, segment, path, attempt = visit.key
        with contextlib.suppress(ThaiyyalError):  # the keys of its tenant cannot be had here
            sealer = self._node.vault.sealer(visit.tenant)
            text = without_secrets(text, self._secrets_of(visit))
            text = text if sealer is None else sealer.seal_text(text)
            self._node.say(
                [LogLine(text, "stderr", 0, execution_id or None, segment, path, try_of(attempt), {}, step)]
            )

    def _take(self, use: Use) -> None:
        visit, is_refused = use.visit, use.verdict.answer != "yes"
        what = What(
            visit.tenant, visit.workflow or SENT_ALONG.name, use.step, use.action, is_refused, use.thing
        )
        try:
            if not self._tally.knows(what):
                what = what._replace(thing=self._shown(use, use.thing))
            if problem := use.verdict.problem:
                use = use._replace(verdict=replace(use.verdict, problem=self._shown(use, problem)))
            seen = Seen(1, self._loop.time(), use.verdict.rules, use.verdict.problem, visit.key[0])
            is_new = self._tally.add(what, seen)
            if self._tally.has_due:
                self._send_soon()
            if is_refused:
                self._refused_total[use.action] += 1
                self._tell_refusal(use, what, is_new=is_new)
        except ThaiyyalError as error:  # the keys of its tenant cannot be had here
            log.debug("a use is not kept", extra={"event": "reach.not_kept", "error": error.message})

    def _secrets_of(self, visit: Visit) -> list[tuple[str, Any]]:
        return [*visit.given, *self._node.vault.secrets(visit.tenant, visit.kind.secrets).items()]

    def _shown(self, use: Use, text: str) -> str:
        secrets = self._secrets_of(use.visit)
        if use.action in ("secret", "use"):  # the name of one is often made of the name of its database
            secrets = [(name, value) for name, value in secrets if value == use.thing]
        return without_secrets(text, secrets)

    def _tell_refusal(self, use: Use, what: What, *, is_new: bool) -> None:
        sealer = self._node.vault.sealer(what.tenant)
        things = self._refused.setdefault(use.visit, [])
        things.append(use.thing)
        if len(things) <= refusal_lines_max:
            self._node.say([self._line(use, what, str if sealer is None else sealer.seal_text)])
        who = clean(f"step:{use.visit.name(use.step)}")
        if is_new and self._audit_room:
            self._audit_room -= 1
            self._audit(what.tenant, who, use.action, what.thing if sealer is None else "(sealed)", 1)
            return
        key = what.tenant, who, use.action
        has_room = key in self._unaudited or len(self._unaudited) < audited_max
        self._unaudited[key if has_room else (what.tenant, "several steps", use.action)] += 1

    def _line(self, use: Use, what: What, closed: Callable[[str], str]) -> LogLine:
        execution_id, segment, path, attempt = use.visit.key
        who, rules = use.visit.name(use.step), use.verdict.rules
        if len(self._in_executions) >= _EXECUTIONS_MAX:
            self._in_executions.clear()
        is_first = (execution_id, what) not in self._in_executions
        self._in_executions.add((execution_id, what))
        refusal = {
            "action": use.action,
            "thing": closed(what.thing),
            "rules": list(rules),
            "to_change": closed(to_change(who, use.action, what.thing, use.verdict)),
        }
        text = closed(refusal_text(who, use.action, what.thing, use.verdict))
        return LogLine(
            text,
            "stderr",
            0,
            execution_id or None,
            segment,
            path,
            try_of(attempt),
            {},
            use.step,
            refusal if is_first else None,
        )

    def _audit(self, tenant: str, who: str, action: str, thing: str, count: int) -> None:
        self._node.tell(Reported(Caller(who, tenant, "", "step"), action, thing, StepRefused.code, count))

    def _audit_the_rest(self) -> None:
        counted, self._unaudited, self._audit_room = self._unaudited, Counter(), audited_max
        for (tenant, who, action), count in counted.items():
            self._audit(tenant, who, action, "", count)

    # ---- to the leader ----------------------------------------------------------------------------------------

    async def run(self) -> None:
        """See Part."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._now_and_then(), name="reach: now and then")
            while True:
                await self._wake.wait()
                self._wake.clear()
                is_told = await self._send()
                if not is_told:
                    self._wake.set()
                elif not self._wake.is_set():
                    self._told.set()
                await asyncio.sleep(PAUSE_S if is_told else RETRY_S)

    async def _now_and_then(self) -> None:
        forgot_at = self._loop.time()
        while True:
            await asyncio.sleep(AGAIN_EVERY_S)
            self._audit_the_rest()
            self._tally.make_due()
            self._send_soon()
            if self._loop.time() - forgot_at > FORGET_EVERY_S:
                forgot_at = self._loop.time()
                await self._forget()

    async def _forget(self) -> None:
        leader = self._node.coordinator
        with contextlib.suppress(ThaiyyalError):
            while leader is not None and leader.is_leading:
                if not REACHED.of(leader.state).aged(leader.cluster_clock.now() - AGAIN_EVERY_S):
                    return
                await leader.propose(ForgetReached())

    async def _send(self) -> bool:
        """All that is due. It waits here until the cluster has the level for it."""
        while self._node.level() >= LEVEL and (taken := self._tally.take()):
            try:
                await self._node.ask(NoteReach(self._sightings(taken)))
            except ThaiyyalError as error:
                log.debug("uses were not taken", extra={"event": "reach.not_taken", "error": error.message})
                self._tally.give_back(taken)
                return False
            if len(taken) < sightings_max:
                return True
        return not self._tally.has_due

    def _send_soon(self) -> None:
        self._told.clear()
        self._wake.set()

    def _sightings(self, taken: dict[What, Seen]) -> list[Sighting]:
        found = []
        for what, seen in taken.items():
            try:
                sealer = None if what.thing == OTHERS else self._node.vault.sealer(what.tenant)
            except ThaiyyalError:
                continue
            mark = what.thing if sealer is None else sealer.mark("reach", what.thing)
            texts = what.thing, "" if what.thing == OTHERS else seen.problem[:name_chars_max]
            thing, problem = texts if sealer is None else map(sealer.seal_text, texts)
            rules = tuple(rule[:name_chars_max] for rule in seen.rules[:3])
            ago_s = min(self._loop.time() - seen.at, KEEP_S)
            found.append(
                Sighting(*what[:5], mark, thing, rules, problem, ago_s, seen.count, seen.execution_id)
            )
        return found

    async def settle(self, timeout_s: float = SETTLE_S) -> None:
        """Until the leader knows what this node has seen, or for a moment."""
        self._tally.make_due()
        if self._tally.has_due:
            self._send_soon()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await self._told.wait()

    async def drain(self) -> None:
        """See Part."""
        self._audit_the_rest()
        if self._node.level() >= LEVEL:
            await self.settle(DRAIN_S)
