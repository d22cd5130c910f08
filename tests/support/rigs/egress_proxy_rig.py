"""Runs an egress proxy and a target server on plain loopback sockets, without a sandbox.

The proxy listens on the first few sandbox-internal addresses. The test controls name resolution. Everything runs on the
event loop class that nodes use, because it has its own transports.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import socket
import struct
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager
from typing import Any

from node.authorization.step_evaluator import StepPrincipal
from node.language.steps.base import Settings
from node.system.event_loop import EventLoop
from node.worker.broker.access_broker import AccessBroker, AccessEvent, AccessSession, refusal_reason
from node.worker.connections.egress_proxy import EgressProxy
from node.worker.connections.virtual_addresses import source_tag_for
from node.worker.messages import SegmentKind, TaskFrame
from node.worker.settings import WorkerSettings
from tests.waiting import DEADLINE_S

SERVER = "127.0.0.2"
# The proxy also listens here, for policies that name an IP address.
NAMED, ALSO_NAMED = "127.0.0.3", "127.0.0.6"
LOCAL = Settings(allow_http=True, allow_localhost=True)
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


def on_a_nodes_loop(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    @functools.wraps(test)
    def run(*arguments: Any, **named: Any) -> None:
        faults: list[Any] = []
        with asyncio.Runner(loop_factory=EventLoop) as runner:
            runner.get_loop().set_exception_handler(lambda _, context: faults.append(context))
            runner.run(asyncio.wait_for(test(*arguments, **named), 60))
        assert not faults

    return run


def permit(resource: str, who: str = "principal") -> str:
    """Return a policy that permits connections to `Host::"a:PORT"` or `Domain::"a:PORT"`. PORT is the
    server's port.
    """
    relation = "in" if resource.startswith("Domain") else "=="
    return f'permit ({who}, action == Action::"connect", resource {relation} {resource});\n'


def forbid(resource: str, who: str = "principal") -> str:
    return '@id("barred") forbid' + permit(resource, who).removeprefix("permit")


def dns_query(name: str, kind: int = 1) -> bytes:
    labels = b"".join(bytes([len(label)]) + label for label in name.encode().split(b"."))
    return struct.pack("!6H", 7, 0x0100, 1, 0, 0, 0) + labels + b"\0" + struct.pack("!2H", kind, 1)


class Rules:
    """A fake policy and secret source for the access broker, with one policy text and no secrets."""

    def __init__(self, text: str) -> None:
        self.text = text

    def rule_texts(self, tenant: str) -> tuple[str, ...]:
        return (self.text,) if self.text else ()

    def secrets(self, tenant: str, names: Iterable[str]) -> dict[str, str]:
        return {}


class AccessBrokerRig:
    """An access broker and a record of its reports. `names` maps hosts to IP addresses; the default is `SERVER`."""

    def __init__(self, rules: str) -> None:
        self.rules = Rules(rules)
        self.door = AccessBroker(self.rules)
        self.uses: list[AccessEvent] = []
        self.failures: list[str] = []
        self.door.listen(self.uses.append)
        self.door.listen_for_failures(lambda _visit, _step, text: self.failures.append(text))
        self.names: dict[str, list[str]] = {}
        self.looked_up: list[str] = []
        self.visits: list[AccessSession] = []
        self._count = 0

    async def lookup(self, host: str, port: int) -> list[str]:
        self.looked_up.append(host)
        if found := self.names.get(host, [SERVER]):
            return found
        raise socket.gaierror(socket.EAI_NONAME, "unknown")

    def visit(self, *steps: str, http_step: str = "") -> AccessSession:
        self._count += 1
        kind = SegmentKind(True, "", "", 1, 2, python_steps=steps, http_step=http_step)
        visit = AccessSession(TaskFrame(None, workflow="refund"), (f"e{self._count}", 0, (), 1), kind)  # type: ignore[arg-type]
        self.visits.append(visit)
        return visit

    def end(self, visit: AccessSession) -> None:
        self.visits.remove(visit)
        visit.end()

    @property
    def refusals(self) -> list[str]:
        return [
            f"{use.resource}: {refusal_reason(use.verdict)}"
            for use in self.uses
            if use.verdict.answer != "yes"
        ]


class EgressProxyRig(AccessBrokerRig):
    """Adds an egress proxy, and a server whose connections the test accepts one at a time."""

    passage: EgressProxy
    port: int
    resolver: tuple[str, int]
    server: asyncio.Server

    def __init__(self) -> None:
        super().__init__("")
        self.arrived: asyncio.Queue[Streams] = asyncio.Queue()
        self.writers: list[asyncio.StreamWriter] = []

    def take(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writers.append(writer)
        self.arrived.put_nowait((reader, writer))

    async def resolve(self, name: str) -> str | None:
        with socket.socket(type=socket.SOCK_DGRAM) as asking:
            asking.setblocking(False)
            asking.connect(self.resolver)
            asking.send(dns_query(name))
            reply = await asyncio.get_running_loop().sock_recv(asking, 512)
        await asyncio.sleep(0)
        return socket.inet_ntoa(reply[-4:]) if reply[3] & 15 == 0 else None

    async def connect(self, host: str, marked: tuple[AccessSession, str] | None = None) -> Streams:
        """Connect as a step would. A denied connection fails only when it is read."""
        address = host if host[0].isdigit() else await self.resolve(host)
        assert address is not None, self.refusals
        source = marked and (source_tag_for(marked[0].key, marked[1]), 0)
        made = socket.create_connection((address, self.port), source_address=source)
        reader, writer = await asyncio.open_connection(sock=made)
        self.writers.append(writer)
        return reader, writer

    async def is_reset(self, host: str, marked: tuple[AccessSession, str] | None = None) -> bool:
        """Return True if a connection to `host` is reset, and False if it reaches the server."""
        reader, _ = await self.connect(host, marked)
        reading, arriving = asyncio.ensure_future(reader.read(1)), asyncio.ensure_future(self.arrived.get())
        await asyncio.wait((reading, arriving), return_when=asyncio.FIRST_COMPLETED)
        reading.cancel()
        arriving.cancel()
        if arriving.done():
            return False
        assert isinstance(reading.exception(), ConnectionResetError)
        return True


@asynccontextmanager
async def running_egress_proxy(
    rules: str, language: Settings = LOCAL, **settings: Any
) -> AsyncIterator[EgressProxyRig]:
    """Run an egress proxy with the given policies. On exit, assert that no connection is left open."""
    rig = EgressProxyRig()
    rig.server = await asyncio.start_server(rig.take, SERVER, 0, backlog=512)
    rig.port = rig.server.sockets[0].getsockname()[1]
    rig.rules.text = rules.replace("PORT", str(rig.port))
    judge = rig.door.policy_evaluator("default")
    assert judge is not None
    resolver = socket.socket(type=socket.SOCK_DGRAM)
    resolver.bind(("127.0.0.1", 0))
    rig.resolver = resolver.getsockname()
    inner = [NAMED, ALSO_NAMED, "127.64.0.1", "127.64.0.2", "127.64.0.3"]
    rig.passage = EgressProxy(
        access_broker=rig.door,
        settings=WorkerSettings(language=language, **settings),
        rights=judge.permissions_for(
            [StepPrincipal("default", "refund", step) for step in ("pay", "prepare")]
        ),
        resolver=resolver,
        listeners=[socket.create_server((address, rig.port), backlog=512) for address in inner],
        sessions=lambda: rig.visits,
        lookup=rig.lookup,
    )
    try:
        yield rig
    finally:
        rig.passage.close()
        rig.server.close()
        async with asyncio.timeout(DEADLINE_S):
            while rig.writers or rig.passage.open_connections:
                while rig.writers:
                    writer = rig.writers.pop()
                    with contextlib.suppress(RuntimeError):
                        writer.transport.abort()
                    writer.close()  # In uvloop, an aborted transport does not count as closing yet.
                await asyncio.sleep(0.002)
    assert rig.door.connections == 0
