"""Tests joining a cluster over real sockets, with the real TLS setup and the real table of members and tokens."""

from __future__ import annotations

import asyncio
import logging
import random
import socket
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path

import aiohttp
import msgspec
import pytest
import uvloop
from aiohttp import web

from node.api.auth.local_access import LocalCredential
from node.coordinator.state.cluster.members import (
    ClusterMember,
    MembershipTables,
    MembersLimits,
    StoredJoinToken,
)
from node.coordinator.state.refusal import Refusal
from node.errors import NotFound, NotLeader, RequestInvalid, ThaiyyalError, Unavailable
from node.identity import join_client as joining_module
from node.identity.authority import fingerprint, make_key_and_csr
from node.identity.identity import NodeIdentity, bootstrap_cluster, load_ca_key, load_identity
from node.identity.join_client import CLUSTER_PORT, JoinRefused, JoinRequest, JoinResult, join_cluster
from node.identity.join_messages import (
    CA_PATH,
    CALL_BYTES_MAX,
    JOIN_PATH,
    MEMBERS_MAX,
    JoinAdmission,
    JoinCall,
    JoinProblem,
    JoinResponse,
)
from node.identity.join_server import JoinRateLimiter, JoinServer
from node.identity.join_tokens import JoinToken, parse, secret_hash
from node.identity.tls_contexts import client_context, joining_context, peer_name, server_context
from node.peers.mesh import Mesh
from node.peers.settings import TrafficClass
from tests.transcripts import transcribed
from tests.unit.identity.certificates import authority_of, member
from tests.waiting import until

ONE_ANSWER_S = 3.0  # Long enough for one response from the founder, even on a busy machine.
SECRET = b"the secret of the only token...."


@dataclass
class Founder:
    """The first node: its identity, its membership table (without replication) and its join handlers."""

    directory: Path
    identity: NodeIdentity
    state: MembershipTables = field(default_factory=MembershipTables)
    now: float = 1000.0
    trouble: list[ThaiyyalError] = field(default_factory=list)  # Errors for the next admissions.
    sign_trouble: list[ThaiyyalError] = field(default_factory=list)
    admissions: list[JoinAdmission] = field(default_factory=list)
    address: str = ""

    @property
    def token(self) -> JoinToken:
        return JoinToken(fingerprint(self.identity.ca_cert), SECRET)

    def make_token(self, *, role: str = "any", uses: int = 1, ttl_s: float = 600.0) -> JoinToken:
        self.state.create_token(
            StoredJoinToken(secret_hash(SECRET), role, self.now, self.now + ttl_s, uses),  # type: ignore[arg-type]
            MembersLimits(),
        )
        return parse(self.token.text)

    async def admit(self, admission: JoinAdmission) -> None:
        self.admissions.append(admission)
        if self.trouble:
            raise self.trouble.pop(0)
        asked = admission.request
        wanted = ClusterMember(
            asked.node_id, asked.address, asked.api_address, asked.role, asked.version, asked.slots, asked.queues,
            asked.labels, key=admission.key_hash,
        )  # fmt: skip
        try:
            self.state.admit(admission.token_hash, wanted, self.now, MembersLimits())
        except Refusal as refused:
            raise RequestInvalid(refused.message, code=refused.code, status=403) from refused

    async def sign(self, csr: bytes, node_id: str) -> bytes:
        if self.sign_trouble:
            raise self.sign_trouble.pop(0)
        return authority_of(self.directory).sign(csr, node_id)

    def members(self) -> list[tuple[str, str]]:
        return [(self.identity.node_id, self.address)] + [
            (m.id, m.address) for m in self.state.members.values()
        ]

    def server(self, **settings: object) -> JoinServer:
        on_refused = settings.pop("on_refused", None)
        server = JoinServer(lambda: self.identity, self.admit, self.sign, self.members, **settings)  # type: ignore[arg-type]
        if on_refused is not None:
            server.on_refused = on_refused  # type: ignore[assignment]
        return server


Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


@asynccontextmanager
async def serving(
    ca: Handler, join: Handler, context: ssl.SSLContext | None, host: str = "127.0.0.1"
) -> AsyncIterator[str]:
    app = web.Application()
    app.router.add_get(CA_PATH, ca)
    app.router.add_post(JOIN_PATH, join)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    site = web.TCPSite(runner, host, 0, ssl_context=context)
    await site.start()
    try:
        yield f"{host}:{runner.addresses[0][1]}"
    finally:
        await runner.cleanup()
        await all_sockets_closed()


async def all_sockets_closed() -> None:
    """Wait until all sockets are closed. The two ends notice a failed handshake at different times."""
    transports = asyncio.get_running_loop()._transports  # type: ignore[attr-defined]
    await until(lambda: not any(transport._sock is not None for transport in list(transports.values())))


@asynccontextmanager
async def listening(founder: Founder, *, tls: bool = True, **settings: object) -> AsyncIterator[Founder]:
    server = founder.server(**settings)
    context = server_context(founder.identity) if tls else None
    async with serving(server.handle_ca, server.handle_join, context) as address:
        founder.address = address
        yield founder


@pytest.fixture(scope="session")
def founded(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, NodeIdentity]:
    directory = tmp_path_factory.mktemp("founder")
    return directory, bootstrap_cluster(directory, node_id="n1")


@pytest.fixture
async def founder(founded: tuple[Path, NodeIdentity]) -> AsyncIterator[Founder]:
    async with listening(Founder(*founded)) as running:
        yield running


@pytest.fixture(autouse=True)
def quick(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the delay between join attempts."""
    monkeypatch.setattr(joining_module, "retry_delay_s", lambda attempt, rng: 0.01)


async def join(
    directory: Path,
    founder: Founder,
    *,
    node_id: str = "n2",
    token: JoinToken | None = None,
    **options: object,
) -> JoinResult:
    described = {
        "address": "127.0.0.1:9",
        "version": "0.1.0",
        "slots": 2,
        "queues": ["q"],
        "labels": {"zone": "a"},
    }
    wanted = {k: options.pop(k) for k in list(options) if k in JoinRequest.__struct_fields__}
    addresses = options.pop("addresses", [founder.address])
    return await join_cluster(
        directory,
        addresses=addresses,  # type: ignore[arg-type]
        token=token or founder.token,
        node_id=node_id,
        request=JoinRequest(node_id=node_id, **{**described, **wanted}),  # type: ignore[arg-type]
        rng=random.Random(1),
        **options,  # type: ignore[arg-type]
    )


async def test_a_node_with_a_token_joins_and_then_speaks_mutual_tls(founder: Founder, tmp_path: Path):
    founder.make_token()
    joined = await join(tmp_path, founder)
    identity = load_identity(tmp_path)
    assert joined.identity == identity
    assert identity is not None
    assert (identity.node_id, identity.cluster_id) == ("n2", founder.identity.cluster_id)
    assert identity.gossip_keys == founder.identity.gossip_keys
    assert load_ca_key(tmp_path) is None
    assert joined.members == (("n1", founder.address), ("n2", "127.0.0.1:9"))
    assert sorted(p.name for p in tmp_path.iterdir()) == ["security"]
    admitted = founder.state.members["n2"]
    assert (admitted.slots, admitted.queues, admitted.labels) == (2, ["q"], {"zone": "a"})
    assert await handshake_identities(client_context(identity), server_context(founder.identity)) == (
        "n2",
        "n1",
    )
    assert await handshake_identities(client_context(founder.identity), server_context(identity)) == (
        "n1",
        "n2",
    )


async def handshake_identities(
    client: ssl.SSLContext, server: ssl.SSLContext
) -> tuple[str | None, str | None]:
    """Connect over TLS, and return the client's ID as the server sees it, and the server's ID as the client
    sees it.
    """
    seen: asyncio.Future[str | None] = asyncio.get_running_loop().create_future()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        seen.set_result(peer_name(writer.get_extra_info("ssl_object")).node_id)
        writer.write(b".")
        await reader.read()
        writer.close()
        await writer.wait_closed()

    listener = await asyncio.start_server(serve, "127.0.0.1", 0, ssl=server)
    async with listener:
        port = listener.sockets[0].getsockname()[1]
        reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=client, server_hostname="")
        found = peer_name(writer.get_extra_info("ssl_object")).node_id
        await reader.readexactly(1)
        writer.close()
        await writer.wait_closed()
        return await seen, found


@pytest.mark.parametrize(
    ("case", "reason", "advice"),
    [
        ("unknown", "token_unknown", "cluster tokens create"),
        ("expired", "token_expired", "cluster tokens create"),
        ("used", "token_used", "cluster tokens create"),
        ("role", "token_role", "--role"),
        ("removed", "member_removed", "--data-dir"),
        ("taken", "member_exists", "--data-dir"),
    ],
)
async def test_the_cluster_refuses_and_the_text_says_what_to_do(
    founder: Founder, tmp_path: Path, case: str, reason: str, advice: str
):
    if case != "unknown":
        founder.make_token(role="worker" if case == "role" else "any", uses=2 if case == "taken" else 1)
    if case == "expired":
        founder.now += 601
    if case in ("used", "taken", "removed"):
        await join(tmp_path / "first", founder, node_id="n2" if case != "used" else "n9")
    if case == "removed":
        founder.state.remove("n2", founder.now, MembersLimits())
    with pytest.raises(JoinRefused, check=transcribed(advice)) as refused:
        await join(tmp_path / "second", founder)
    assert refused.value.reason == reason
    assert founder.address in str(refused.value)
    assert SECRET.decode() not in str(refused.value)
    assert load_identity(tmp_path / "second") is None


async def test_a_join_whose_response_was_lost_can_be_repeated(founder: Founder, tmp_path: Path, monkeypatch):
    """The node is killed after using up the token but before storing its identity, and restarts in the same
    directory.
    """
    founder.make_token(uses=1)

    def killed(data_dir: Path, identity: NodeIdentity) -> None:
        raise KeyboardInterrupt

    with monkeypatch.context() as patch:
        patch.setattr(joining_module, "store_identity", killed)
        with pytest.raises(BaseException) as ended:
            await raise_as_error(join(tmp_path, founder))
        assert "KeyboardInterrupt" in repr(ended.value)
    assert founder.state.tokens[secret_hash(SECRET)].uses_left == 0
    assert load_identity(tmp_path) is None
    joined = await join(tmp_path, founder)
    assert joined.identity == load_identity(tmp_path)
    first, second = founder.admissions
    assert first.key_hash == second.key_hash


async def raise_as_error(work: Awaitable[object]) -> None:
    """Await `work`, converting a `KeyboardInterrupt`, which would stop the event loop, into a `RuntimeError`."""
    try:
        await work
    except KeyboardInterrupt as error:
        raise RuntimeError(repr(error)) from error


async def test_a_used_token_does_not_let_another_key_in_under_the_same_id(founder: Founder, tmp_path: Path):
    founder.make_token(uses=5)
    await join(tmp_path / "right", founder)
    with pytest.raises(JoinRefused) as refused:
        await join(tmp_path / "thief", founder)
    assert refused.value.reason == "member_exists"


async def test_the_secret_is_not_sent_to_another_cluster(founder: Founder, tmp_path: Path):
    heard: list[bytes] = []
    other = bootstrap_cluster(tmp_path / "other", node_id="n1")
    impostor = JoinServer(lambda: other, founder.admit, founder.sign, list)

    async def listen_in(request: web.Request) -> web.Response:
        heard.append(await request.read())
        return web.Response(status=500)

    async with serving(impostor.handle_ca, listen_in, server_context(other)) as address:
        with pytest.raises(JoinRefused, check=transcribed()) as refused:
            await join(tmp_path / "new", founder, addresses=[address], timeout_s=5)
        assert refused.value.reason == "wrong_cluster"
    assert heard == []


async def test_the_secret_is_not_sent_to_an_impostor_that_presents_the_right_ca(
    founder: Founder, tmp_path: Path
):
    """The CA certificate is public. An impostor can present it, but has no certificate that this CA issued."""
    heard: list[bytes] = []
    other = bootstrap_cluster(tmp_path / "other", node_id="n1")

    async def listen_in(request: web.Request) -> web.Response:
        heard.append(await request.read())
        return web.Response(status=500)

    async with serving(founder.server().handle_ca, listen_in, server_context(other)) as address:
        with pytest.raises(JoinRefused, check=transcribed()) as refused:
            await join(tmp_path / "new", founder, addresses=[address], timeout_s=ONE_ANSWER_S)
        assert refused.value.reason == "tls"
    assert heard == []


async def test_a_wrong_address_does_not_prevent_joining(founder: Founder, tmp_path: Path):
    founder.make_token()
    other = bootstrap_cluster(tmp_path / "other", node_id="n1")
    wrong = JoinServer(lambda: other, founder.admit, founder.sign, list)
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        dead = f"127.0.0.1:{silent.getsockname()[1]}"
        async with serving(wrong.handle_ca, wrong.handle_join, server_context(other)) as address:
            await join(tmp_path / "new", founder, addresses=[dead, address, founder.address])


async def test_the_error_lists_each_unreachable_address(founder: Founder, tmp_path: Path):
    with socket.socket() as silent:
        silent.bind(("127.0.0.1", 0))
        dead = f"127.0.0.1:{silent.getsockname()[1]}"
        with pytest.raises(JoinRefused, match=r"\b0\.2\b") as refused:
            await join(tmp_path, founder, addresses=[dead], timeout_s=0.2)
    assert refused.value.reason == "unreachable"
    assert dead in str(refused.value)


async def test_an_unresponsive_server_does_not_delay_the_join_past_its_timeout(
    founder: Founder, tmp_path: Path
):
    async def hang(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()
        writer.close()

    async with await asyncio.start_server(hang, "127.0.0.1", 0) as listener:
        address = f"127.0.0.1:{listener.sockets[0].getsockname()[1]}"
        async with asyncio.timeout(3):
            with pytest.raises(JoinRefused, check=transcribed(address)):
                await join(tmp_path, founder, addresses=[address], timeout_s=0.3)


async def test_a_cluster_without_a_leader_is_waited_for(founder: Founder, tmp_path: Path):
    founder.make_token()
    founder.trouble = [NotLeader("an election is under way"), Unavailable("no leader")]
    founder.sign_trouble = [Unavailable("nobody with the CA key is there"), NotFound("n2 was not admitted")]
    await join(tmp_path, founder)
    assert len(founder.admissions) == 5
    assert founder.state.tokens[secret_hash(SECRET)].uses_left == 0


async def test_a_cluster_that_never_has_a_leader_is_given_up(founder: Founder, tmp_path: Path):
    founder.trouble = [Unavailable("the cluster has no leader")] * 1000
    with pytest.raises(JoinRefused, check=transcribed("the cluster has no leader")) as refused:
        await join(tmp_path, founder, timeout_s=ONE_ANSWER_S)
    assert refused.value.reason == "unavailable"


@pytest.mark.parametrize("speaks", [(1, 1), (5, 9)], ids=["too old", "too new"])
async def test_a_version_that_is_too_old_or_too_new_is_told_which_side_to_upgrade(
    founded: tuple[Path, NodeIdentity], tmp_path: Path, speaks: tuple[int, int]
):
    async with listening(Founder(*founded), protocol=(2, 4)) as founder:
        founder.make_token()
        with pytest.raises(JoinRefused, check=transcribed()) as refused:
            await join(tmp_path, founder, protocol_min=speaks[0], protocol=speaks[1])
        assert refused.value.reason == "protocol_unknown"
        assert founder.admissions == []
        await join(tmp_path, founder, protocol_min=1, protocol=2)


async def test_a_node_that_is_a_member_does_not_join_again(founder: Founder, tmp_path: Path):
    founder.make_token(uses=2)
    await join(tmp_path, founder)
    with pytest.raises(JoinRefused, check=transcribed("--join")) as refused:
        await join(tmp_path, founder)
    assert refused.value.reason == "already_joined"
    assert len(founder.admissions) == 1


async def test_a_mismatched_certificate_is_not_stored(founder: Founder, tmp_path: Path):
    founder.make_token()
    real = founder.sign
    other_csr = make_key_and_csr("n2")[1]
    server = founder.server()

    async def for_another_key(csr: bytes, node_id: str) -> bytes:
        return await real(other_csr, node_id)

    server._sign = for_another_key
    async with serving(server.handle_ca, server.handle_join, server_context(founder.identity)) as address:
        with pytest.raises(JoinRefused, check=transcribed("node.crt")) as refused:
            await join(tmp_path, founder, addresses=[address])
    assert refused.value.reason == "answer_invalid"
    assert load_identity(tmp_path) is None


async def test_a_founder_whose_certificate_has_expired_is_named_as_the_cause(
    founder: Founder, tmp_path: Path
):
    expired = member(
        (founder.directory, founder.identity), "n1", days=1, now=datetime.now(UTC) - timedelta(days=5)
    )
    server = founder.server()
    async with serving(server.handle_ca, server.handle_join, server_context(expired)) as address:
        with pytest.raises(JoinRefused, check=transcribed(address)):
            await join(tmp_path, founder, addresses=[address], timeout_s=ONE_ANSWER_S)


@pytest.mark.filterwarnings("ignore:ssl.TLSVersion:DeprecationWarning")
async def test_the_cluster_port_speaks_no_tls_1_2(founder: Founder):
    context = joining_context(founder.identity.ca_cert)
    context.minimum_version = context.maximum_version = ssl.TLSVersion.TLSv1_2
    host, _, port = founder.address.partition(":")
    with pytest.raises((ssl.SSLError, ConnectionResetError)):
        await asyncio.open_connection(host, int(port), ssl=context, server_hostname="")
    context.maximum_version = ssl.TLSVersion.TLSv1_3
    _, writer = await asyncio.open_connection(host, int(port), ssl=context, server_hostname="")
    assert writer.get_extra_info("ssl_object").version() == "TLSv1.3"
    writer.close()
    await writer.wait_closed()


def test_a_node_joins_through_the_mesh_port_on_uvloop(founded: tuple[Path, NodeIdentity], tmp_path: Path):
    """uvloop has its own TLS layer, and the mesh its own web application. After the join, peers connect both ways."""

    async def run() -> None:
        founder = Founder(*founded)
        server = founder.server()
        first = mesh_of(founder.identity)
        first.add_route("GET", CA_PATH, server.handle_ca)
        first.add_route("POST", JOIN_PATH, server.handle_join)
        founder.address = f"127.0.0.1:{await first.listen('127.0.0.1', 0)}"
        founder.make_token()
        joined = await join(tmp_path, founder)
        second = mesh_of(joined.identity)
        up: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        first.handle(TrafficClass.API, on_frames=lambda peer, frames: None, on_up=up.set_result)
        second.handle(TrafficClass.API, on_frames=lambda peer, frames: None)
        second.set_address(*joined.members[0])
        second.want("n1", TrafficClass.API)
        try:
            async with asyncio.timeout(10):
                assert await up == "n2"
        finally:
            await second.close()
            await first.close()

    uvloop.run(run())


def mesh_of(identity: NodeIdentity) -> Mesh:
    return Mesh(
        node_id=identity.node_id,
        cluster_id=identity.cluster_id,
        version="0.24.0",
        server_tls=server_context(identity),
        client_tls=client_context(identity),
    )


# ---- without TLS, on loopback -----------------------------------------------------------------------------------


async def test_an_insecure_cluster_is_joined_over_plain_http(
    founded: tuple[Path, NodeIdentity], tmp_path: Path
):
    async with listening(Founder(*founded), tls=False) as founder:
        founder.make_token()
        joined = await join(tmp_path, founder, insecure=True)
        assert joined.identity == load_identity(tmp_path)


async def test_a_secure_join_never_falls_back_to_plain_http(
    founded: tuple[Path, NodeIdentity], tmp_path: Path
):
    async with listening(Founder(*founded), tls=False) as founder:
        founder.make_token()
        with pytest.raises(JoinRefused, match="--insecure"):
            await join(tmp_path, founder, timeout_s=60)
        assert founder.admissions == []


@pytest.mark.parametrize("insecure", [False, True])
@pytest.mark.parametrize("kind", ["an API", "another web server", "another protocol"])
async def test_a_port_that_is_not_a_cluster_port_is_reported_immediately(
    founder: Founder, tmp_path: Path, kind: str, insecure: bool
):
    """Using the API port instead of the cluster port is a likely mistake, so the error names the correct port."""

    async def status(request: web.Request) -> web.Response:
        return web.json_response({"node_id": "n1", "cluster": "10.0.0.1:7411"})

    async def hello(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"SSH-2.0-OpenSSH_9.6\r\n")
        await reader.read(100)
        writer.close()

    app = web.Application()
    if kind == "an API":
        app.router.add_get("/v1/status", status)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    started = asyncio.get_running_loop().time()
    try:
        if kind == "another protocol":
            server = await asyncio.start_server(hello, "127.0.0.1", 0)
            address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        else:
            await web.TCPSite(runner, "127.0.0.1", 0).start()
            address = f"127.0.0.1:{runner.addresses[0][1]}"
        with pytest.raises(JoinRefused) as refused:
            await join(tmp_path, founder, addresses=[address], insecure=insecure, timeout_s=60)
    finally:
        await runner.cleanup()
        if kind == "another protocol":
            server.close()
            await server.wait_closed()
        await all_sockets_closed()
    assert asyncio.get_running_loop().time() - started < 20
    assert refused.value.reason == "not_a_node"
    assert str(refused.value) == transcribed(address)
    assert ("--join 10.0.0.1:7411" in str(refused.value)) == (kind == "an API")


async def test_a_local_node_reports_its_cluster_port_after_a_login(
    founder: Founder, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    credential = LocalCredential()

    async def status(request: web.Request) -> web.Response:
        if not credential.matches(request.headers.get("Authorization", "").removeprefix("Bearer ")):
            raise web.HTTPUnauthorized(headers={"WWW-Authenticate": 'Bearer realm="thaiyyal-node"'})
        return web.json_response({"node_id": "n1", "cluster": "127.0.0.1:7421"})

    app = web.Application()
    app.router.add_get("/v1/status", status)
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        port = runner.addresses[0][1]
        for port_advised in (CLUSTER_PORT, 7421):
            with pytest.raises(JoinRefused, check=transcribed(f"--join 127.0.0.1:{port_advised}")):
                await join(tmp_path, founder, addresses=[f"127.0.0.1:{port}"], timeout_s=60)
            credential.publish(tmp_path, url=f"http://127.0.0.1:{port}", host="127.0.0.1", port=port)
    finally:
        await runner.cleanup()
        await all_sockets_closed()


async def test_without_tls_nothing_is_sent_beyond_this_machine(founder: Founder, tmp_path: Path):
    with pytest.raises(JoinRefused) as refused:
        await join(tmp_path, founder, addresses=["192.0.2.1:7411"], insecure=True)
    assert refused.value.reason == "tls_required"


async def test_a_plain_call_from_elsewhere_is_refused(founded: tuple[Path, NodeIdentity], monkeypatch):
    monkeypatch.setattr("node.identity.join_server.is_loopback", lambda host: False)
    async with listening(Founder(*founded), tls=False) as founder:
        status, problem = await post(founder, b"", scheme="http")
        assert (status, problem.code) == (403, "tls_required")


# ---- Server limits -----------------------------------------------------------------------------------------


async def post(founder: Founder, body: bytes, *, scheme: str = "https") -> tuple[int, JoinProblem]:
    context = joining_context(founder.identity.ca_cert) if scheme == "https" else True
    async with (
        aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=context)) as session,
        session.post(f"{scheme}://{founder.address}{JOIN_PATH}", data=body) as response,
    ):
        problem = msgspec.msgpack.decode(await response.read(), type=JoinProblem)
        if response.status == 429:
            assert int(response.headers["Retry-After"]) >= 1
        return response.status, problem


def call(**changes: object) -> bytes:
    wanted = {"node_id": "n2", "address": "127.0.0.1:9", **changes}
    _, csr = make_key_and_csr("n2")
    return msgspec.msgpack.encode(JoinCall(secret=SECRET, csr=csr, request=JoinRequest(**wanted)))  # type: ignore[arg-type]


async def test_malformed_calls_are_rejected_before_they_reach_the_leader(
    founded: tuple[Path, NodeIdentity],
):
    wrong = {
        b"": "join_unreadable",
        b"\xc1": "join_unreadable",
        msgspec.msgpack.encode({"secret": 1}): "join_unreadable",
        b"x" * (CALL_BYTES_MAX + 1): "join_too_large",
        call(node_id="../x"): "node_id_invalid",
        call(address="no-port"): "address_invalid",
        call(address=":80"): "address_invalid",
        call(address="h:99999"): "address_invalid",
        call(address="h" * 400 + ":1"): "address_invalid",
        call(slots=-1): "member_invalid",
        call(queues=["q"] * 257): "member_invalid",
        call(labels={"k": "v" * 257}): "member_invalid",
        msgspec.msgpack.encode(
            JoinCall(secret=SECRET, csr=b"no", request=JoinRequest(node_id="n2", address="h:1"))
        ): "csr_invalid",
    }
    async with listening(Founder(*founded), attempts_per_s=100.0) as founder:
        for body, code in wrong.items():
            status, problem = await post(founder, body)
            assert (problem.code, problem.again) == (code, False)
            assert 400 <= status < 500
            assert SECRET.decode() not in problem.message
        assert founder.admissions == []


async def test_permanent_rejections_are_reported(founded: tuple[Path, NodeIdentity]):
    """The audit log must record rejected attempts. A missing leader is not the caller's fault, and is not recorded."""
    told: list[tuple[str, str]] = []
    async with listening(Founder(*founded), on_refused=lambda *refusal: told.append(refusal)) as founder:
        founder.trouble.append(Unavailable("nobody leads"))
        await post(founder, call())
        await post(founder, call())
    assert told == [("127.0.0.1", "token_unknown")]


async def test_refused_attempts_of_one_address_are_limited(founder: Founder, monkeypatch):
    take = JoinRateLimiter.take  # Freeze the clock.
    monkeypatch.setattr(JoinRateLimiter, "take", lambda self, address, now: take(self, address, 0.0))
    answers = [await post(founder, call()) for _ in range(8)]
    assert [status for status, _ in answers[:5]] == [403] * 5
    assert {(status, p.code, p.again) for status, p in answers[5:]} == {(429, "overloaded", True)}
    assert len(founder.admissions) < 8


async def test_many_nodes_behind_one_address_join_together(founder: Founder, tmp_path: Path):
    founder.make_token(uses=30)
    async with asyncio.TaskGroup() as group:
        for n in range(30):
            group.create_task(join(tmp_path / str(n), founder, node_id=f"n{n + 2}"), name=f"join {n}")
    assert len(founder.state.members) == 30


async def test_concurrent_joins_are_limited(founded: tuple[Path, NodeIdentity], tmp_path: Path):
    async with listening(Founder(*founded), joins_max=1) as founder:
        founder.make_token(uses=2)
        go, waiting = asyncio.Event(), asyncio.Event()
        real = founder.sign

        async def slow(csr: bytes, node_id: str) -> bytes:
            waiting.set()
            await go.wait()
            return await real(csr, node_id)

        server = founder.server(joins_max=1)
        server._sign = slow
        async with serving(server.handle_ca, server.handle_join, server_context(founder.identity)) as address:
            founder.address = address
            first = asyncio.create_task(join(tmp_path / "a", founder, node_id="n2"), name="first")
            await waiting.wait()
            status, problem = await post(founder, call(node_id="n3"))
            assert (status, problem.again) == (429, True)
            go.set()
            await first
            await join(tmp_path / "b", founder, node_id="n3")


async def test_the_member_list_in_a_response_is_limited(founder: Founder, tmp_path: Path):
    founder.make_token()
    server = founder.server()
    server._members = lambda: [(f"n{n}", "h:1") for n in range(MEMBERS_MAX + 5)]
    async with serving(server.handle_ca, server.handle_join, server_context(founder.identity)) as address:
        joined = await join(tmp_path, founder, addresses=[address])
    assert len(joined.members) == MEMBERS_MAX


async def test_no_secret_gets_into_a_log(founder: Founder, tmp_path: Path, caplog: pytest.LogCaptureFixture):
    caplog.set_level(logging.DEBUG)
    with pytest.raises(JoinRefused):
        await join(tmp_path, founder)
    founder.make_token()
    joined = await join(tmp_path, founder)
    text = "\n".join(f"{r.getMessage()} {r.__dict__}" for r in caplog.records)
    assert "security.node_joins" in text
    assert "security.join_refused" in text
    assert SECRET.decode() not in text
    assert founder.token.text not in text
    assert repr(joined.identity.gossip_keys[0])[2:10] not in text
    assert "PRIVATE" not in text


def test_the_messages_of_a_join_hide_their_secrets_when_printed():
    request = JoinRequest(node_id="n2", address="h:1")
    printed = repr(JoinCall(secret=SECRET, csr=b"", request=request))
    printed += repr(
        JoinResponse(node_cert=b"", ca_cert=b"", gossip_keys=[SECRET], cluster_id="c", members=[])
    )
    assert "secret of" not in printed
    assert "n2" in printed


# ---- The attempt limiter, with explicit times --------------------------------------------------------------


def test_the_attempt_limit_refills_over_time_and_is_per_address():
    limit = JoinRateLimiter(5.0)
    assert [limit.take("a", 0.0) for _ in range(5)] == [0.0] * 5
    assert limit.take("a", 0.0) == pytest.approx(0.2)
    assert limit.take("b", 0.0) == 0.0
    assert limit.take("a", 0.1) == pytest.approx(0.1)
    assert limit.take("a", 0.2001) == 0.0
    assert [limit.take("a", 100.0) for _ in range(6)][4:] == [0.0, pytest.approx(0.2)]


def test_a_good_attempt_does_not_count():
    limit = JoinRateLimiter(5.0)
    for _ in range(100):
        assert limit.take("a", 0.0) == 0.0
        limit.refund("a", 0.0)
    assert [limit.take("a", 0.0) for _ in range(5)] == [0.0] * 5
    assert limit.take("a", 0.0) > 0


def test_the_number_of_tracked_addresses_is_limited():
    limit = JoinRateLimiter(5.0, addresses_max=3)
    for address in "abcd":
        limit.take(address, 0.0)
    assert len(limit) == 3
