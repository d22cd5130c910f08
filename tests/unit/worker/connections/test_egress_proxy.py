"""Tests which connections the egress proxy allows, with real sockets and policies and a fake DNS."""

from __future__ import annotations

import asyncio
import socket
import ssl
import struct
from dataclasses import replace
from pathlib import Path

import pytest

from node.identity.authority import CertificateAuthority, make_key_and_csr
from node.language.steps.base import Settings
from node.worker.broker.access_broker import StepRefused
from node.worker.broker.access_hints import handle_access_hint
from node.worker.connections import authorizer
from node.worker.connections import egress_proxy as passages
from node.worker.connections.authorizer import EgressAuthorizer
from node.worker.http_steps.proxies import Proxies, read_proxies
from node.worker.messages import FromAccessHint, access_hints_max
from node.worker.settings import WorkerSettings
from tests.support.rigs.egress_proxy_rig import (
    ALSO_NAMED,
    LOCAL,
    NAMED,
    SERVER,
    AccessBrokerRig,
    forbid,
    on_a_nodes_loop,
    permit,
    running_egress_proxy,
)
from tests.support.servers.http_proxy import Proxy, running_proxy
from tests.transcripts import transcribed
from tests.waiting import until

BANK = permit('Domain::"bank.test:PORT"')
PUBLIC = "203.0.113.7"  # a documentation address: evaluated, never connected to


@on_a_nodes_loop
async def test_a_permitted_name_connects_and_other_names_are_never_looked_up() -> None:
    async with running_egress_proxy(BANK + forbid('Host::"old.bank.test:PORT"')) as rig:
        rig.visit("pay")
        assert not await rig.is_reset("api.bank.test")
        assert [await rig.resolve(name) for name in ("other.test", "old.bank.test")] == [None, None]
        await until(lambda: len(rig.uses) == 3)
        assert rig.looked_up == ["api.bank.test"]
        assert rig.uses[0][1:4] == ("pay", "connect", f"api.bank.test:{rig.port}")
        assert rig.refusals == [transcribed("other.test"), transcribed("old.bank.test", "barred")]


@on_a_nodes_loop
async def test_an_ip_address_is_evaluated_as_an_address() -> None:
    async with running_egress_proxy(BANK) as rig:
        rig.visit("pay")
        assert await rig.is_reset(NAMED)
        assert rig.refusals == [transcribed(NAMED, rig.port)]


@on_a_nodes_loop
async def test_a_forbidden_address_is_not_reached_by_a_permitted_name() -> None:
    async with running_egress_proxy(BANK + forbid(f'Host::"{SERVER}:PORT"')) as rig:
        rig.visit("pay")
        assert await rig.is_reset("api.bank.test")
        assert rig.refusals == [f"api.bank.test:{rig.port}: rule 'barred' forbids it"]


@pytest.mark.parametrize(
    ("language", "words"),
    [
        (Settings(), "localhost addresses are blocked"),
        (replace(LOCAL, allowed_domains=("bank.test",)), "domain not in allowlist"),
    ],
)
@on_a_nodes_loop
async def test_no_policy_overrides_the_restrictions_of_the_operator(language: Settings, words: str) -> None:
    async with running_egress_proxy(BANK, language) as rig:
        rig.visit("pay")
        assert await rig.is_reset("api.bank.test")
        assert "this node refuses it" in rig.refusals[0]
        assert words in rig.refusals[0]


@pytest.mark.parametrize(
    ("rules", "addresses", "is_permitted"),
    [
        (permit('Domain::":443"'), [PUBLIC], True),
        (permit('Domain::":443"'), [PUBLIC, SERVER], False),
        (permit('Domain::"test:443"') + forbid('Domain::":443"'), [SERVER], True),
        (permit('Domain::"test:443"') + forbid('Domain::":443"'), [PUBLIC], False),
        (permit('Domain::"test:443"') + forbid('Domain::":443"'), [PUBLIC, SERVER], False),
    ],
)
async def test_each_address_of_a_host_is_classified_as_public_or_private(
    rules: str, addresses: list[str], is_permitted: bool
) -> None:
    rig = AccessBrokerRig(rules)
    rig.names["a.test"] = addresses
    authorizer = EgressAuthorizer(rig.door, WorkerSettings(language=LOCAL), rig.lookup)
    try:
        found = (await authorizer.admit(rig.visit("pay"), "pay", "a.test", 443, "https")).addresses
    except StepRefused:
        found = None
    assert found == (addresses if is_permitted else None)


@pytest.mark.parametrize(
    "rules", [permit('Domain::":443"'), permit('Domain::"test:443"') + forbid('Domain::":443"')]
)
async def test_a_name_that_only_the_proxy_can_resolve_is_neither_public_nor_private(rules: str) -> None:
    rig = AccessBrokerRig(rules)
    rig.names["a.test"] = []
    authorizer = EgressAuthorizer(
        rig.door, WorkerSettings(proxies=Proxies(https="http://127.0.0.1:1")), rig.lookup
    )
    with pytest.raises(StepRefused):
        await authorizer.admit(rig.visit("pay"), "pay", "a.test", 443, "https")


@on_a_nodes_loop
async def test_a_failure_to_reach_a_permitted_host_is_reported_once() -> None:
    async with running_egress_proxy(BANK) as rig:
        rig.visit("pay")
        rig.names |= {"gone.bank.test": [], "down.bank.test": [SERVER]}
        rig.server.close()
        for name in ("gone.bank.test", "down.bank.test", "down.bank.test"):
            assert await rig.is_reset(name)
        assert rig.failures == [
            f"step refund/pay could not connect to gone.bank.test:{rig.port}: lookup gone.bank.test: no such host",
            f"step refund/pay could not connect to down.bank.test:{rig.port}: connection refused",
        ]


@on_a_nodes_loop
async def test_the_next_address_is_tried_when_one_refuses() -> None:
    async with running_egress_proxy(BANK) as rig:
        rig.visit("pay")
        rig.names["bank.test"] = ["127.0.0.4", SERVER]
        with socket.socket() as deaf:
            deaf.bind(("127.0.0.4", rig.port))
            assert not await rig.is_reset("bank.test")


@on_a_nodes_loop
async def test_the_upstream_proxy_is_used_for_a_tunnel_and_its_rejection_is_reported() -> None:
    async with running_proxy(("", 0), "Basic YW5uOnBAc3M=") as proxy:
        for login, failure in (("ann:p%40ss", None), ("ann:wrong", "the proxy answered 407 Who are you")):
            proxies = read_proxies(f"{login}@127.0.0.1:{proxy.port}", {})
            async with running_egress_proxy(BANK, proxies=proxies) as rig:
                proxy.origin = SERVER, rig.port
                rig.visit("pay")
                if failure:
                    assert await rig.is_reset("bank.test")
                    assert rig.failures[0].endswith(failure)
                    continue
                reader, writer = await rig.connect("bank.test")
                writer.write(b"ping")
                there, back = await rig.arrived.get()
                back.write(await there.readexactly(4) + b"!")
                assert await reader.readexactly(5) == b"ping!"
                assert proxy.requests[0].startswith(f"CONNECT bank.test:{rig.port} HTTP/1.1\r\n")


@on_a_nodes_loop
async def test_an_upstream_proxy_may_use_tls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    authority = CertificateAuthority.create("c")
    key, csr = make_key_and_csr("n1")
    (tmp_path / "pem").write_bytes(key + authority.sign(csr, "n1", role="voter", hosts=["127.0.0.1"]))
    (tmp_path / "ca").write_bytes(authority.ca_cert)
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca"))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(tmp_path / "pem")
    proxy = Proxy(("", 0))
    async with await asyncio.start_server(proxy.serve, "127.0.0.1", 0, ssl=tls) as server:
        proxies = read_proxies(f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}", {})
        async with running_egress_proxy(BANK, proxies=proxies) as rig:
            proxy.origin = SERVER, rig.port
            rig.visit("pay")
            reader, writer = await rig.connect("bank.test")
            writer.write(b"ping")
            there, back = await rig.arrived.get()
            back.write(await there.readexactly(4) + b"!")
            back.close()
            assert await reader.read() == b"ping!"


@on_a_nodes_loop
async def test_an_internal_error_while_connecting_affects_only_that_connection(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def without_threads(*_: object) -> list[str]:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(AccessBrokerRig, "lookup", without_threads)
    async with running_egress_proxy(BANK) as rig:
        rig.visit("pay")
        assert await rig.is_reset("bank.test")
    assert "can't start new thread" in caplog.text


@pytest.mark.parametrize(
    ("then", "words"),
    [
        ("", "no rule permits it"),
        (BANK + forbid('Host::"127.0.0.4:PORT"'), "rule 'barred' forbids it"),
    ],
)
@on_a_nodes_loop
async def test_a_connection_is_reset_when_the_rules_permit_it_no_more(
    monkeypatch: pytest.MonkeyPatch, then: str, words: str
) -> None:
    monkeypatch.setattr(passages, "policy_check_interval_s", 0.001)
    shop = permit('Host::"shop.test:PORT"')
    async with running_egress_proxy(BANK + shop) as rig:
        rig.visit("pay")
        rig.names["bank.test"] = [SERVER, "127.0.0.4"]
        (cut, _), (cut_there, _) = await rig.connect("bank.test"), await rig.arrived.get()
        (kept, _), (_, kept_there) = await rig.connect("shop.test"), await rig.arrived.get()
        rig.rules.text = (then + shop).replace("PORT", str(rig.port))
        for end in (cut, cut_there):
            with pytest.raises(ConnectionResetError):
                await asyncio.wait_for(end.read(), 10)
        kept_there.write(b"still there")
        assert await kept.readexactly(11) == b"still there"
        assert rig.refusals == [f"bank.test:{rig.port}: {words}"]


# ---- connection ownership


@on_a_nodes_loop
async def test_a_connection_without_an_attempt_is_refused() -> None:
    async with running_egress_proxy(BANK) as rig:
        first = rig.visit("pay")
        address = await rig.resolve("bank.test")
        assert address is not None
        rig.end(first)
        assert await rig.resolve("bank.test") is None
        assert await rig.is_reset(address)
        rig.visit("pay")
        assert await rig.is_reset(address, (first, "pay"))
        assert not await rig.is_reset(address)


@on_a_nodes_loop
async def test_a_tagged_connection_ends_with_its_attempt_and_an_untagged_one_with_the_last() -> None:
    async with running_egress_proxy(BANK) as rig:
        first, second = rig.visit("pay"), rig.visit("pay")
        tagged, _ = await rig.connect("bank.test", (first, "pay"))
        await rig.arrived.get()
        assert [use.session for use in rig.uses] == [first]
        untagged, _ = await rig.connect("bank.test")
        _, server = await rig.arrived.get()
        rig.end(first)
        assert await tagged.read() == b""
        server.write(b"still there")
        assert await untagged.readexactly(11) == b"still there"
        rig.end(second)
        assert await untagged.read() == b""


@on_a_nodes_loop
async def test_a_source_tag_grants_only_the_permissions_of_its_own_step() -> None:
    async with running_egress_proxy(
        permit('Host::"bank.test:PORT"', 'principal == Step::"refund/pay"')
    ) as rig:
        visit = rig.visit("prepare", "pay")
        assert await rig.is_reset("bank.test", (visit, "prepare"))
        assert not await rig.is_reset("bank.test", (visit, "pay"))
        assert [(use.step, use.verdict.answer) for use in rig.uses] == [("prepare", "no"), ("pay", "yes")]


@pytest.mark.parametrize("resets", [0, 1])
@on_a_nodes_loop
async def test_a_connection_that_was_not_yet_seen_when_its_step_returned_is_not_lost(resets: int) -> None:
    async with running_egress_proxy(BANK) as rig:
        visit = rig.visit("pay")
        with socket.create_connection((await rig.resolve("bank.test"), rig.port)) as step:
            step.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))
            step.sendall(b"last words")
        rig.passage.accept_pending()
        rig.end(visit)
        rig.passage.close()
        there, _ = await rig.arrived.get()
        assert await there.read() == b"last words"


# ---- limits


@on_a_nodes_loop
async def test_an_attempt_has_256_connections_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    assert passages.connections_max == 256
    monkeypatch.setattr(passages, "connections_max", 3)
    async with running_egress_proxy(BANK) as rig:
        visit, other = rig.visit("pay"), rig.visit("pay")
        found = [await rig.is_reset("bank.test", (visit, "pay")) for _ in range(4)]
        assert found == [False, False, False, True]
        assert "(limit: connections_max=3)" in rig.refusals[0]
        assert not await rig.is_reset("bank.test", (other, "pay"))
        for writer in rig.writers[:2]:
            writer.close()
        await until(lambda: visit.connections == 2)
        assert not await rig.is_reset("bank.test", (visit, "pay"))


@on_a_nodes_loop
async def test_connections_are_also_limited_per_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(passages, "node_connections_max", 2)
    async with running_egress_proxy(BANK) as rig:
        found = [await rig.is_reset("bank.test", (rig.visit("pay"), "pay")) for _ in range(3)]
        assert found == [False, False, True]
        assert "(limit: node_connections_max=2)" in rig.refusals[0]


@on_a_nodes_loop
async def test_an_attempt_has_64_names() -> None:
    async with running_egress_proxy(BANK) as rig:
        visit = rig.visit("pay")
        found = [await rig.resolve(f"n{number}.bank.test") for number in range(authorizer.names_max + 1)]
        assert (len(set(found[:-1]) - {None}), found[-1]) == (64, None)
        assert "(limit: names_max=64)" in rig.refusals[0]
        assert await rig.resolve("n0.bank.test") == found[0]
        rig.end(visit)
        rig.visit("pay")
        assert await rig.resolve("n64.bank.test") is not None
        await asyncio.sleep(0)


@on_a_nodes_loop
async def test_policy_evaluations_are_limited_for_an_attempt_with_many_denials(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(passages, "refused_max", 2)
    async with running_egress_proxy(BANK) as rig:
        visit, other = rig.visit("pay"), rig.visit("pay")
        address = await rig.resolve("bank.test")
        assert address is not None
        for _ in range(3):
            assert await rig.is_reset(NAMED, (visit, "pay"))
        assert not await rig.is_reset(address, (visit, "pay")), "the same place counts once"
        assert await rig.is_reset(ALSO_NAMED, (visit, "pay"))
        assert await rig.is_reset(address, (visit, "pay"))
        assert "(limit: refused_max=2)" in rig.refusals[-1]
        assert not await rig.is_reset(address, (other, "pay"))


def test_access_reports_of_a_runner_are_ignored_beyond_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    rig, checked = AccessBrokerRig(permit('Host::"bank.test:443"')), set()
    visit, verdict = rig.visit("pay"), rig.door.verdict
    monkeypatch.setattr(rig.door, "verdict", lambda *it, **more: checked.add(it[3]) or verdict(*it, **more))
    for port in range(1, 2 * access_hints_max):
        handle_access_hint(rig.door, visit, FromAccessHint(1, "pay", "connect", "other.test", port))
    assert len(checked) == access_hints_max
