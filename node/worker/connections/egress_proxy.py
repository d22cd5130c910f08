"""The egress proxy of one sandbox: its DNS resolver and its TCP listeners.

The sockets are bound inside the sandbox and served on the node's event loop. The owners of a connection are chosen from
the attempts that are running in the runner:
- If the source address is a tag (`source_tags.py`), only the matching attempt qualifies. A runner can fake a tag, but
  only to pose as another of its own attempts, which it could do anyway.
- The owners are the qualifying attempts that the policies allow to connect. The connection lasts until the last owner
  ends, and counts against the owner with the fewest connections.

The kernel accepts a connection before any check, so one that has no owner, is refused, or fails outside is reset. Open
connections are checked again when the policies change. The connections of a package host outlive their attempts.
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
"""The maximum number of open connections per attempt."""
node_connections_max: Final = 4096
"""The maximum open connections per node. Each uses two descriptors, and together at most half the file limit."""
refused_max: Final = 128
"""The maximum distinct refused endpoints per attempt. Each costs a policy evaluation on the node's loop."""
policy_check_interval_s: Final = 1.0
"""The interval between checks for policy changes while any connection is open."""

_AT_A_TIME_MAX: Final = 16  # connections accepted per loop iteration, to leave time for other work
_NO_DESCRIPTORS_S: Final = 0.1


class _Requester(NamedTuple):
    """A step that may have sent a DNS query or opened a connection."""

    session: AccessSession
    step: str


@dataclass(slots=True)
class _OpenConnection:
    """The owners and the destination of an open connection."""

    owners: dict[AccessSession, str]  # running attempts, with their steps
    host: str
    port: int
    addresses: list[str] | None = None  # None: it is not admitted yet


class EgressProxy:
    """Owns and serves the egress sockets of one sandbox. Bound to the event loop that creates it."""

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
        """Start serving the sockets.

        `sessions` returns the attempts that have started in the runner and have no outcome yet. `checked_addresses` is
        given only for a package host, and returns the approved addresses of an endpoint that its connections have
        requested.
        """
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
        # the open connections, when they were last looked at
        self._last_evaluator: StepPolicyEvaluator | None = None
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
        """The number of open connections, including those that briefly outlive their attempts."""
        return len(self._open)

    def accept_pending(self) -> None:
        """Accept the waiting connections. Call before recording outcomes.

        A step may have connected, sent its data and returned since the listeners were last polled.
        """
        if self._listeners and not self._is_closed:
            for descriptor, _ in self._waiting.poll(0):
                self._accept(self._listeners[descriptor], connections_max)

    def close(self) -> None:
        """Close the sockets after the runner has exited. Data that it sent is still relayed. Idempotent."""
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
        """Respond to one DNS query per loop iteration."""
        with contextlib.suppress(OSError):  # The client will retry, or is gone.
            packet, sender = self._resolver.recvfrom(dns.packet_bytes_max)
            if reply := dns.reply_to(packet, self._address_of):
                self._resolver.sendto(reply, sender)

    def _address_of(self, name: str) -> str | None:
        """Return a virtual address if the policies may allow the name on any port. The port is checked later."""
        if name == LOCALHOST:
            return LOOPBACK
        requesters = self._requesters()
        if not requesters or not _is_name(name):
            return None
        payer = min(requesters, key=lambda each: (name not in each.session.hosts, len(each.session.hosts)))
        try:  # Refused names count too, because each costs a policy evaluation for every port.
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
        """Report a refused name, unless the runner's access hint has already done so.

        This runs one loop iteration later, because the hint is more precise: it has the port and the step.
        """
        if not any(session.was_refused_host(name) for (session, _), _ in refused):
            for (session, step), verdict in refused:
                self._access_broker.report_access(AccessEvent(session, step, "connect", name, verdict))

    # ---- attribution

    def _requesters(self) -> list[_Requester]:
        """Return the candidate steps, each attempt's last step first, because that one has the effect."""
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
        """Return the requesters that may be allowed one of the ports, and the refused ones with their verdicts.

        Each list has at most one step per attempt.
        """
        permitted: dict[AccessSession, _Requester] = {}
        refused: dict[AccessSession, tuple[_Requester, AuthorizationDecision]] = {}
        # Hundreds of attempts may run the same step.
        verdicts: dict[StepPrincipal, AuthorizationDecision] = {}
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
        """Return a verdict that allows one of the ports, or else preferably a refusal that has a reason."""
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
            except OSError as error:  # The listener stays readable, and would keep the loop busy.
                extra = {"event": "worker.accept_failed", "error": str(error)}
                log.warning(
                    "the egress proxy cannot accept connections for now, so steps must wait", extra=extra
                )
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
        """Start relaying a connection, or return False if it has no owner. Raises `StepRefused` at a limit."""
        address, port = accepted.getsockname()
        requesters = self._requesters()
        if is_source_tag(source) and source != address:  # An untagged source may equal the destination.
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
                f"the attempt has already been denied {refused_max} destinations (limit: "
                f"refused_max={refused_max})"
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
        """Create the relay. Raises `StepRefused` if too many connections are open."""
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
        if self._access_broker.connections >= self._access_broker.connection_limit.part_of(self._node_max):
            return f"its steps have {self._node_max} connections open (limit: node_connections_max={self._node_max})"
        return ""

    async def _connect(
        self,
        payer: _Requester,
        owners: list[_Requester],
        opened: _OpenConnection,
        protocol: Callable[[], asyncio.Protocol],
    ) -> bool:
        """Authorize and open the outbound connection, and return whether that succeeded.

        All owners have the same permissions, so only one is checked. The access is reported for each of them.
        """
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
        """Remove the owners that changed policies no longer allow, and reset connections with none left."""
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
