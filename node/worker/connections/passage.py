"""The way out of one walled runner: its resolver and its listeners, bound inside and served on the node's loop.

Whose is a connection? Of the attempts that run in that runner at the moment, and of these:
1. the one whose mark is its source address (marks.py), if it has a mark. A runner may lie: it then passes for another
   of its own attempts, which it could anyway;
2. those that the rules permit it. It lasts until the last of them is over, and counts for the one that has the fewest.
What has no owner is reset, as is all that is refused or fails outside: inside it was accepted before anybody was asked.
When the rules change, open connections are judged again. Those of a host outlast their attempts.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import resource
import select
import socket
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import lru_cache, partial
from typing import Final, NamedTuple

from node.rights.hosts import HostInvalid, is_address, normal_host
from node.rights.judge import Verdict
from node.rights.steps import StepJudge, StepName, StepRights
from node.worker.connections import dns
from node.worker.connections.dialing import dial
from node.worker.connections.gate import Gate, Unreachable, lookup_for_steps, place_for
from node.worker.connections.inner import LOCALHOST, LOOPBACK, InnerNames, is_mark, mark_of
from node.worker.connections.outside import Lookup
from node.worker.connections.relay import Relay, reset
from node.worker.door import BY_THE_NODE, Door, StepRefused, Use, Visit
from node.worker.settings import WorkerSettings

log = logging.getLogger("thaiyyal.worker")

connections_max: Final = 256
"""Open at once for one attempt."""
node_connections_max: Final = 4096
"""… and for all steps of a node, which hold two descriptors each: never more than half of those that it may have."""
refused_max: Final = 128
"""Different places that connections of one attempt are refused: each costs the node's loop a look at the rules."""
rules_look_s: Final = 1.0
"""Between two looks whether the rules have changed, while a connection is open."""

_AT_A_TIME_MAX: Final = 16  # connections in one turn of the loop: it has other work
_NO_DESCRIPTORS_S: Final = 0.1


class _Asker(NamedTuple):
    """A step that may be the one who asks."""

    visit: Visit
    step: str


@dataclass(slots=True)
class _Open:
    """A connection: whose it is, and where it leads."""

    owners: dict[Visit, str]  # with their steps; without those that are over
    host: str
    port: int
    addresses: list[str] | None = None  # None: it is not admitted yet


class Passage:
    """Owns the sockets. Belongs to the event loop that it is made on."""

    def __init__(
        self,
        *,
        door: Door,
        settings: WorkerSettings,
        rights: StepRights,
        resolver: socket.socket,
        listeners: list[socket.socket],
        visits: Callable[[], list[Visit]],
        lookup: Lookup = lookup_for_steps,
        of_host: Callable[[str, int], list[str] | None] | None = None,
    ) -> None:
        """`visits`: the attempts that have started in the runner and have no outcome yet. `of_host`: of a host, the
        checked addresses of what its connections have asked for."""
        self._of_host = of_host
        self._loop = asyncio.get_running_loop()
        self._door = door
        self._gate = Gate(door, settings, lookup)
        self._ports = rights.ports
        self._names = InnerNames(rights.addresses)
        self._resolver = resolver
        self._listeners = {listener.fileno(): listener for listener in listeners}
        self._visits = visits
        self._node_max = min(node_connections_max, resource.getrlimit(resource.RLIMIT_NOFILE)[0] // 4)
        self._tenant = rights.tenant
        self._judged_by: StepJudge | None = None  # the open connections, when they were last looked at
        self._look: asyncio.TimerHandle | None = None
        self._open: dict[Relay, _Open] = {}
        self._owned: dict[Visit, set[Relay]] = {}
        self._waiting = select.poll()
        self._is_closed = False
        resolver.setblocking(False)
        self._loop.add_reader(resolver.fileno(), self._resolve)
        for listener in listeners:
            listener.setblocking(False)
            self._waiting.register(listener, select.POLLIN)
            self._listen(listener)

    @property
    def open_connections(self) -> int:
        """With those that outlast their attempts for a moment."""
        return len(self._open)

    def catch_up(self) -> None:
        """Before attempts get their outcomes: a step may have connected, sent and returned since the last look."""
        if self._listeners and not self._is_closed:
            for descriptor, _ in self._waiting.poll(0):
                self._accept(self._listeners[descriptor], connections_max)

    def close(self) -> None:
        """The runner is gone. What it has sent still gets out (relay.py). Idempotent."""
        if self._is_closed:
            return
        self._is_closed = True
        if self._look is not None:
            self._look.cancel()
        for each in (self._resolver, *self._listeners.values()):
            self._loop.remove_reader(each.fileno())
            each.close()
        for relay in list(self._open):
            relay.finish()

    # ---- names

    def _resolve(self) -> None:
        """One question in a turn of the loop."""
        with contextlib.suppress(OSError):  # whoever asked asks again, or has gone
            packet, sender = self._resolver.recvfrom(dns.packet_bytes_max)
            if reply := dns.reply_to(packet, self._address_of):
                self._resolver.sendto(reply, sender)

    def _address_of(self, name: str) -> str | None:
        """A name is known if the rules may permit it on some port; which one is meant shows later."""
        if name == LOCALHOST:
            return LOOPBACK
        askers = self._askers()
        if not askers or not _is_name(name):
            return None
        payer = min(askers, key=lambda each: (name not in each.visit.hosts, len(each.visit.hosts)))
        try:  # unknown names count too: each costs the node's loop a look at the rules for every port
            self._gate.count_name(*payer, name, name)
        except StepRefused:
            return None
        permitted, refused = self._judged(askers, name, self._ports)
        if not permitted:
            self._loop.call_soon(self._tell_unknown, name, refused)
            return None
        return self._names.address_of(name)

    def _tell_unknown(self, name: str, refused: list[tuple[_Asker, Verdict]]) -> None:
        """A turn later, when the runner's own hint has been read (hints.py): that knows the port, and who has asked."""
        if not any(visit.was_told_of(name) for (visit, _), _ in refused):
            for (visit, step), verdict in refused:
                self._door.tell(Use(visit, step, "connect", name, verdict))

    # ---- who asks

    def _askers(self) -> list[_Asker]:
        """Of each attempt the later steps first: it is the last one that has an effect."""
        return [
            _Asker(visit, step)
            for visit in self._visits()
            if not visit.is_over or self._of_host is not None
            for step in (visit.kind.http_step, *reversed(visit.kind.python_steps))
            if step
        ]

    def _judged(
        self, askers: list[_Asker], host: str, ports: Sequence[int]
    ) -> tuple[list[_Asker], list[tuple[_Asker, Verdict]]]:
        """Those who may be permitted one of the ports, and those who may not with the reason: one step an attempt."""
        permitted: dict[Visit, _Asker] = {}
        refused: dict[Visit, tuple[_Asker, Verdict]] = {}
        verdicts: dict[StepName, Verdict] = {}  # hundreds of attempts may be of one step
        for asker in askers:
            who = asker.visit.name(asker.step)
            if who not in verdicts:
                verdicts[who] = self._best_of(asker, host, ports)
            if verdicts[who].answer == "yes":
                permitted.setdefault(asker.visit, asker)
            else:
                refused.setdefault(asker.visit, (asker, verdicts[who]))
        return list(permitted.values()), list(refused.values())

    def _best_of(self, asker: _Asker, host: str, ports: Sequence[int]) -> Verdict:
        """A yes, else a no that has a reason."""
        best = Verdict("no")
        for port in ports:
            verdict = self._gate.at_best(*asker, host, port)
            if verdict.answer == "yes":
                return verdict
            if verdict.rules or verdict.problem:
                best = verdict
        return best

    # ---- connections

    def _listen(self, listener: socket.socket) -> None:
        if not self._is_closed:
            self._loop.add_reader(listener.fileno(), self._accept, listener, _AT_A_TIME_MAX)

    def _accept(self, listener: socket.socket, count_max: int) -> None:
        for _ in range(count_max):
            try:
                accepted, (source, _port) = listener.accept()
            except BlockingIOError:
                return
            except ConnectionError:
                continue
            except OSError as error:  # it stays readable, and would take all the loop's time
                extra = {"event": "worker.accept_failed", "error": str(error)}
                log.warning("connections of steps have to wait", extra=extra)
                if self._loop.remove_reader(listener.fileno()):
                    self._loop.call_later(_NO_DESCRIPTORS_S, self._listen, listener)
                return
            try:
                is_taken = self._take(accepted, source)
            except StepRefused:
                is_taken = False
            if not is_taken:
                reset(accepted)

    def _take(self, accepted: socket.socket, source: str) -> bool:
        """Raises StepRefused."""
        address, port = accepted.getsockname()
        askers = self._askers()
        if is_mark(source) and source != address:  # without a mark the kernel may take the destination
            askers = [each for each in askers if mark_of(each.visit.key, each.step) == source]
        hosts = self._names.meant_by(address)
        if not askers or not hosts:
            return False
        place = place_for(hosts[0], port)
        payer = min(askers, key=lambda each: len(each.visit.refused))
        if len(payer.visit.refused) >= refused_max:
            reason = (
                f"the attempt was refused {refused_max} places already (limit: refused_max={refused_max})"
            )
            self._gate.refuse(*payer, place, Verdict("no", problem=BY_THE_NODE + reason))
        told: list[Use] = []
        for host in hosts:
            permitted, refused = self._judged(askers, host, (port,))
            if permitted:
                self._relay(accepted, permitted, host, port)
                return True
            told = told or [Use(*asker, "connect", place, verdict) for asker, verdict in refused]
        if place not in payer.visit.refused:
            payer.visit.refused += (place,)
        for use in told:
            self._door.tell(use)
        return False

    def _relay(self, accepted: socket.socket, owners: list[_Asker], host: str, port: int) -> None:
        """Raises StepRefused when there are too many."""
        payer = min(owners, key=lambda each: each.visit.connections)
        if reason := self._too_many(payer.visit):
            self._gate.refuse(*payer, place_for(host, port), Verdict("no", problem=BY_THE_NODE + reason))
        opened = _Open(dict(owners), host, port)
        relay = Relay(
            accepted, partial(self._connect, payer, owners, opened), partial(self._closed, payer.visit)
        )
        payer.visit.connections += 1
        self._door.connections += 1
        self._open[relay] = opened
        if self._look is None:
            self._look = self._loop.call_later(rules_look_s, self._follow_rules)
        for visit, _ in owners:
            if visit not in self._owned:
                self._owned[visit] = set()
                if self._of_host is None:
                    visit.at_end(partial(self._over, visit))
            self._owned[visit].add(relay)

    def _too_many(self, visit: Visit) -> str:
        if visit.connections >= connections_max:
            return f"the attempt has {connections_max} connections open (limit: connections_max={connections_max})"
        if self._door.connections >= self._node_max:
            return f"its steps have {self._node_max} connections open (limit: node_connections_max={self._node_max})"
        return ""

    async def _connect(
        self, payer: _Asker, owners: list[_Asker], opened: _Open, protocol: Callable[[], asyncio.Protocol]
    ) -> bool:
        """All owners have the same rights, so one is judged for all; each step is told to have used it."""
        host, port = opened.host, opened.port
        place = place_for(host, port)
        try:
            checked = self._of_host(host, port) if self._of_host is not None else None
            way = await self._gate.admit(*payer, host, port, "http" if port == 80 else "https", checked)
            opened.addresses = way.addresses
            for visit, step in owners:
                if visit is not payer.visit:
                    self._door.tell(Use(visit, step, "connect", place, way.verdict))
            await dial(way, host, port, protocol)
        except StepRefused as error:
            for visit, step in owners:
                if visit is not payer.visit:
                    self._door.tell_failure(visit, step, error.message)
            return False
        except Unreachable as error:
            for visit, step in owners:
                text = f"step {visit.name(step)} could not connect to {place}: {error.message}"
                self._door.tell_failure(visit, step, text)
            return False
        return True

    def _follow_rules(self) -> None:
        """Who is permitted a connection no more does not own it; with its last owner it is reset."""
        self._look = self._loop.call_later(rules_look_s, self._follow_rules) if self._open else None
        judge = self._door.judge(self._tenant)
        if judge is self._judged_by:
            return
        self._judged_by = judge
        for relay, opened in list(self._open.items()):
            if opened.addresses is None or not opened.owners:
                continue
            for visit, step in list(opened.owners.items()):
                verdict = self._gate.verdict(visit, step, opened.host, opened.port, opened.addresses)
                if verdict.answer != "yes":
                    self._door.tell(Use(visit, step, "connect", place_for(opened.host, opened.port), verdict))
                    del opened.owners[visit]
                    self._owned[visit].discard(relay)
            if not opened.owners:
                relay.abort()

    def _over(self, visit: Visit) -> None:
        for relay in self._owned.pop(visit):
            owners = self._open[relay].owners
            del owners[visit]
            if not owners:
                relay.finish()

    def _closed(self, payer: Visit, relay: Relay) -> None:
        payer.connections -= 1
        self._door.connections -= 1
        for visit in self._open.pop(relay).owners:
            self._owned[visit].discard(relay)
            if self._of_host is not None and not self._owned[visit]:
                del self._owned[visit]


@lru_cache(maxsize=4096)
def _is_name(asked: str) -> bool:
    try:
        return not is_address(normal_host(asked))
    except HostInvalid:
        return False
