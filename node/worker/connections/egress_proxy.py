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

from node.authorization.evaluator import AuthorizationDecision
from node.authorization.hosts import HostInvalid, is_ip_address, normalize_host
from node.authorization.step_evaluator import StepPermissions, StepPolicyEvaluator, StepPrincipal
from node.worker.broker.access_broker import (
    NODE_REFUSAL_PREFIX,
    AccessBroker,
    AccessEvent,
    AccessSession,
    StepRefused,
)
from node.worker.connections import dns
from node.worker.connections.authorizer import (
    EgressAuthorizer,
    HostUnreachable,
    format_endpoint_cached,
    lookup_for_steps,
)
from node.worker.connections.dialer import dial
from node.worker.connections.relay import ConnectionRelay, reset
from node.worker.connections.resolver import AddressLookup
from node.worker.connections.virtual_addresses import (
    LOCALHOST,
    LOOPBACK,
    VirtualAddressTable,
    is_source_tag,
    source_tag_for,
)
from node.worker.settings import WorkerSettings

log = logging.getLogger("thaiyyal.worker")

connections_max: Final = 256
"""Open at once for one attempt."""
node_connections_max: Final = 4096
"""… and for all steps of a node, which hold two descriptors each: never more than half of those that it may have."""
refused_max: Final = 128
"""Different places that connections of one attempt are refused: each costs the node's loop a look at the rules."""
policy_check_interval_s: Final = 1.0
"""Between two looks whether the rules have changed, while a connection is open."""

_AT_A_TIME_MAX: Final = 16  # connections in one turn of the loop: it has other work
_NO_DESCRIPTORS_S: Final = 0.1


class _Requester(NamedTuple):
    """A step that may be the one who asks."""

    session: AccessSession
    step: str


@dataclass(slots=True)
class _OpenConnection:
    """A connection: whose it is, and where it leads."""

    owners: dict[AccessSession, str]  # with their steps; without those that are over
    host: str
    port: int
    addresses: list[str] | None = None  # None: it is not admitted yet


class EgressProxy:
    """Owns the sockets. Belongs to the event loop that it is made on."""

    def __init__(
        self,
        *,
        access_broker: AccessBroker,
        settings: WorkerSettings,
        rights: StepPermissions,
        resolver: socket.socket,
        listeners: list[socket.socket],
        sessions: Callable[[], list[AccessSession]],
        lookup: AddressLookup = lookup_for_steps,
        checked_addresses: Callable[[str, int], list[str] | None] | None = None,
    ) -> None:
        """`visits`: the attempts that have started in the runner and have no outcome yet. `of_host`: of a host, the
        checked addresses of what its connections have asked for."""
        self._checked_addresses = checked_addresses
        self._loop = asyncio.get_running_loop()
        self._access_broker = access_broker
        self._authorizer = EgressAuthorizer(access_broker, settings, lookup)
        self._ports = rights.ports
        self._names = VirtualAddressTable(rights.addresses)
        self._resolver = resolver
        self._listeners = {listener.fileno(): listener for listener in listeners}
        self._sessions = sessions
        self._node_max = min(node_connections_max, resource.getrlimit(resource.RLIMIT_NOFILE)[0] // 4)
        self._tenant = rights.tenant
        self._last_evaluator: StepPolicyEvaluator | None = (
            None  # the open connections, when they were last looked at
        )
        self._policy_timer: asyncio.TimerHandle | None = None
        self._open: dict[ConnectionRelay, _OpenConnection] = {}
        self._owned: dict[AccessSession, set[ConnectionRelay]] = {}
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

    def accept_pending(self) -> None:
        """Before attempts get their outcomes: a step may have connected, sent and returned since the last look."""
        if self._listeners and not self._is_closed:
            for descriptor, _ in self._waiting.poll(0):
                self._accept(self._listeners[descriptor], connections_max)

    def close(self) -> None:
        """The runner is gone. What it has sent still gets out (relay.py). Idempotent."""
        if self._is_closed:
            return
        self._is_closed = True
        if self._policy_timer is not None:
            self._policy_timer.cancel()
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
        requesters = self._requesters()
        if not requesters or not _is_name(name):
            return None
        payer = min(requesters, key=lambda each: (name not in each.session.hosts, len(each.session.hosts)))
        try:  # unknown names count too: each costs the node's loop a look at the rules for every port
            self._authorizer.count_name(*payer, name, name)
        except StepRefused:
            return None
        permitted, refused = self._partition_by_verdict(requesters, name, self._ports)
        if not permitted:
            self._loop.call_soon(self._report_refused_name, name, refused)
            return None
        return self._names.address_of(name)

    def _report_refused_name(
        self, name: str, refused: list[tuple[_Requester, AuthorizationDecision]]
    ) -> None:
        """A turn later, when the runner's own hint has been read (hints.py): that knows the port, and who has asked."""
        if not any(session.was_refused_host(name) for (session, _), _ in refused):
            for (session, step), verdict in refused:
                self._access_broker.report_access(AccessEvent(session, step, "connect", name, verdict))

    # ---- who asks

    def _requesters(self) -> list[_Requester]:
        """Of each attempt the later steps first: it is the last one that has an effect."""
        return [
            _Requester(session, step)
            for session in self._sessions()
            if not session.is_over or self._checked_addresses is not None
            for step in (session.kind.http_step, *reversed(session.kind.python_steps))
            if step
        ]

    def _partition_by_verdict(
        self, requesters: list[_Requester], host: str, ports: Sequence[int]
    ) -> tuple[list[_Requester], list[tuple[_Requester, AuthorizationDecision]]]:
        """Those who may be permitted one of the ports, and those who may not with the reason: one step an attempt."""
        permitted: dict[AccessSession, _Requester] = {}
        refused: dict[AccessSession, tuple[_Requester, AuthorizationDecision]] = {}
        verdicts: dict[StepPrincipal, AuthorizationDecision] = {}  # hundreds of attempts may be of one step
        for requester in requesters:
            who = requester.session.name(requester.step)
            if who not in verdicts:
                verdicts[who] = self._best_verdict(requester, host, ports)
            if verdicts[who].answer == "yes":
                permitted.setdefault(requester.session, requester)
            else:
                refused.setdefault(requester.session, (requester, verdicts[who]))
        return list(permitted.values()), list(refused.values())

    def _best_verdict(self, requester: _Requester, host: str, ports: Sequence[int]) -> AuthorizationDecision:
        """A yes, else a no that has a reason."""
        best = AuthorizationDecision("no")
        for port in ports:
            verdict = self._authorizer.preliminary_verdict(*requester, host, port)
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
                is_taken = self._route_connection(accepted, source)
            except StepRefused:
                is_taken = False
            if not is_taken:
                reset(accepted)

    def _route_connection(self, accepted: socket.socket, source: str) -> bool:
        """Raises StepRefused."""
        address, port = accepted.getsockname()
        requesters = self._requesters()
        if is_source_tag(source) and source != address:  # without a mark the kernel may take the destination
            requesters = [
                each for each in requesters if source_tag_for(each.session.key, each.step) == source
            ]
        hosts = self._names.hosts_for(address)
        if not requesters or not hosts:
            return False
        endpoint = format_endpoint_cached(hosts[0], port)
        payer = min(requesters, key=lambda each: len(each.session.refused))
        if len(payer.session.refused) >= refused_max:
            reason = (
                f"the attempt was refused {refused_max} places already (limit: refused_max={refused_max})"
            )
            self._authorizer.refuse(
                *payer, endpoint, AuthorizationDecision("no", problem=NODE_REFUSAL_PREFIX + reason)
            )
        events: list[AccessEvent] = []
        for host in hosts:
            permitted, refused = self._partition_by_verdict(requesters, host, (port,))
            if permitted:
                self._relay(accepted, permitted, host, port)
                return True
            events = events or [
                AccessEvent(*requester, "connect", endpoint, verdict) for requester, verdict in refused
            ]
        if endpoint not in payer.session.refused:
            payer.session.refused += (endpoint,)
        for event in events:
            self._access_broker.report_access(event)
        return False

    def _relay(self, accepted: socket.socket, owners: list[_Requester], host: str, port: int) -> None:
        """Raises StepRefused when there are too many."""
        payer = min(owners, key=lambda each: each.session.connections)
        if reason := self._too_many(payer.session):
            self._authorizer.refuse(
                *payer,
                format_endpoint_cached(host, port),
                AuthorizationDecision("no", problem=NODE_REFUSAL_PREFIX + reason),
            )
        opened = _OpenConnection(dict(owners), host, port)
        relay = ConnectionRelay(
            accepted,
            partial(self._connect, payer, owners, opened),
            partial(self._on_relay_closed, payer.session),
        )
        payer.session.connections += 1
        self._access_broker.connections += 1
        self._open[relay] = opened
        if self._policy_timer is None:
            self._policy_timer = self._loop.call_later(policy_check_interval_s, self._recheck_policies)
        for session, _ in owners:
            if session not in self._owned:
                self._owned[session] = set()
                if self._checked_addresses is None:
                    session.at_end(partial(self._on_attempt_end, session))
            self._owned[session].add(relay)

    def _too_many(self, session: AccessSession) -> str:
        if session.connections >= connections_max:
            return f"the attempt has {connections_max} connections open (limit: connections_max={connections_max})"
        if self._access_broker.connections >= self._node_max:
            return f"its steps have {self._node_max} connections open (limit: node_connections_max={self._node_max})"
        return ""

    async def _connect(
        self,
        payer: _Requester,
        owners: list[_Requester],
        opened: _OpenConnection,
        protocol: Callable[[], asyncio.Protocol],
    ) -> bool:
        """All owners have the same rights, so one is judged for all; each step is told to have used it."""
        host, port = opened.host, opened.port
        endpoint = format_endpoint_cached(host, port)
        try:
            checked = self._checked_addresses(host, port) if self._checked_addresses is not None else None
            route = await self._authorizer.admit(
                *payer, host, port, "http" if port == 80 else "https", checked
            )
            opened.addresses = route.addresses
            for session, step in owners:
                if session is not payer.session:
                    self._access_broker.report_access(
                        AccessEvent(session, step, "connect", endpoint, route.verdict)
                    )
            await dial(route, host, port, protocol)
        except StepRefused as error:
            for session, step in owners:
                if session is not payer.session:
                    self._access_broker.report_failure(session, step, error.message)
            return False
        except HostUnreachable as error:
            for session, step in owners:
                text = f"step {session.name(step)} could not connect to {endpoint}: {error.message}"
                self._access_broker.report_failure(session, step, text)
            return False
        return True

    def _recheck_policies(self) -> None:
        """Who is permitted a connection no more does not own it; with its last owner it is reset."""
        self._policy_timer = (
            self._loop.call_later(policy_check_interval_s, self._recheck_policies) if self._open else None
        )
        evaluator = self._access_broker.policy_evaluator(self._tenant)
        if evaluator is self._last_evaluator:
            return
        self._last_evaluator = evaluator
        for relay, opened in list(self._open.items()):
            if opened.addresses is None or not opened.owners:
                continue
            for session, step in list(opened.owners.items()):
                verdict = self._authorizer.verdict(session, step, opened.host, opened.port, opened.addresses)
                if verdict.answer != "yes":
                    self._access_broker.report_access(
                        AccessEvent(
                            session,
                            step,
                            "connect",
                            format_endpoint_cached(opened.host, opened.port),
                            verdict,
                        )
                    )
                    del opened.owners[session]
                    self._owned[session].discard(relay)
            if not opened.owners:
                relay.abort()

    def _on_attempt_end(self, session: AccessSession) -> None:
        for relay in self._owned.pop(session):
            owners = self._open[relay].owners
            del owners[session]
            if not owners:
                relay.finish()

    def _on_relay_closed(self, payer: AccessSession, relay: ConnectionRelay) -> None:
        payer.connections -= 1
        self._access_broker.connections -= 1
        for session in self._open.pop(relay).owners:
            self._owned[session].discard(relay)
            if self._checked_addresses is not None and not self._owned[session]:
                del self._owned[session]


@lru_cache(maxsize=4096)
def _is_name(name: str) -> bool:
    try:
        return not is_ip_address(normalize_host(name))
    except HostInvalid:
        return False
