"""Who gets through a passage, and to where: real sockets, real rules, names that lead where the test says."""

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
from tests.http_proxy import Proxy, running_proxy
from tests.passage_rig import (
    ALSO_NAMED,
    LOCAL,
    NAMED,
    SERVER,
    DoorRig,
    forbid,
    on_a_nodes_loop,
    passage,
    permit,
)
from tests.transcripts import transcribed
from tests.waiting import until

BANK = permit('Domain::"bank.test:PORT"')
PUBLIC = "203.0.113.7"  # for documents; it is judged and never connected to


@on_a_nodes_loop
async def test_a_permitted_name_leads_to_its_server_and_no_other_is_asked_for_outside() -> None:
    async with passage(BANK + forbid('Host::"old.bank.test:PORT"')) as rig:
        rig.visit("pay")
        assert not await rig.is_reset("api.bank.test")
        assert [await rig.resolve(name) for name in ("other.test", "old.bank.test")] == [None, None]
        await until(lambda: len(rig.uses) == 3)
        assert rig.looked_up == ["api.bank.test"]
        assert rig.uses[0][1:4] == ("pay", "connect", f"api.bank.test:{rig.port}")
        assert rig.refusals == [transcribed("other.test"), transcribed("old.bank.test", "barred")]


@on_a_nodes_loop
async def test_an_address_is_judged_as_itself() -> None:
    async with passage(BANK) as rig:
        rig.visit("pay")
        assert await rig.is_reset(NAMED)
        assert rig.refusals == [transcribed(NAMED, rig.port)]


@on_a_nodes_loop
async def test_a_forbidden_address_is_not_reached_by_a_permitted_name() -> None:
    async with passage(BANK + forbid(f'Host::"{SERVER}:PORT"')) as rig:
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
async def test_no_rule_opens_what_the_operator_has_closed(language: Settings, words: str) -> None:
    async with passage(BANK, language) as rig:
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
async def test_a_host_is_judged_as_public_or_not_for_each_of_its_addresses(
    rules: str, addresses: list[str], is_permitted: bool
) -> None:
    rig = DoorRig(rules)
    rig.names["a.test"] = addresses
    asking = EgressAuthorizer(rig.door, WorkerSettings(language=LOCAL), rig.lookup)
    try:
        found = (await asking.admit(rig.visit("pay"), "pay", "a.test", 443, "https")).addresses
    except StepRefused:
        found = None
    assert found == (addresses if is_permitted else None)


@pytest.mark.parametrize(
    "rules", [permit('Domain::":443"'), permit('Domain::"test:443"') + forbid('Domain::":443"')]
)
async def test_a_name_that_only_the_proxy_knows_is_neither_taken_for_public_nor_for_not(rules: str) -> None:
    rig = DoorRig(rules)
    rig.names["a.test"] = []
    asking = EgressAuthorizer(
        rig.door, WorkerSettings(proxies=Proxies(https="http://127.0.0.1:1")), rig.lookup
    )
    with pytest.raises(StepRefused):
        await asking.admit(rig.visit("pay"), "pay", "a.test", 443, "https")


@on_a_nodes_loop
async def test_why_a_permitted_host_was_not_reached_is_told_once() -> None:
    async with passage(BANK) as rig:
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
    async with passage(BANK) as rig:
        rig.visit("pay")
        rig.names["bank.test"] = ["127.0.0.4", SERVER]
        with socket.socket() as deaf:
            deaf.bind(("127.0.0.4", rig.port))
            assert not await rig.is_reset("bank.test")


@on_a_nodes_loop
async def test_the_operators_proxy_is_asked_for_a_tunnel_and_its_no_is_told() -> None:
    async with running_proxy(("", 0), "Basic YW5uOnBAc3M=") as proxy:
        for login, failure in (("ann:p%40ss", None), ("ann:wrong", "the proxy answered 407 Who are you")):
            proxies = read_proxies(f"{login}@127.0.0.1:{proxy.port}", {})
            async with passage(BANK, proxies=proxies) as rig:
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
async def test_a_proxy_may_be_spoken_to_by_tls(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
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
        async with passage(BANK, proxies=proxies) as rig:
            proxy.origin = SERVER, rig.port
            rig.visit("pay")
            reader, writer = await rig.connect("bank.test")
            writer.write(b"ping")
            there, back = await rig.arrived.get()
            back.write(await there.readexactly(4) + b"!")
            back.close()
            assert await reader.read() == b"ping!"


@on_a_nodes_loop
async def test_a_fault_of_the_node_while_it_connects_costs_that_connection_alone(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    async def without_threads(*_: object) -> list[str]:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(DoorRig, "lookup", without_threads)
    async with passage(BANK) as rig:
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
    async with passage(BANK + shop) as rig:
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


# ---- whose it is


@on_a_nodes_loop
async def test_what_no_attempt_owns_is_refused() -> None:
    async with passage(BANK) as rig:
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
async def test_a_marked_connection_is_that_of_one_attempt_and_another_lasts_as_long_as_any() -> None:
    async with passage(BANK) as rig:
        first, second = rig.visit("pay"), rig.visit("pay")
        marked, _ = await rig.connect("bank.test", (first, "pay"))
        await rig.arrived.get()
        assert [use.session for use in rig.uses] == [first]
        unmarked, _ = await rig.connect("bank.test")
        _, server = await rig.arrived.get()
        rig.end(first)
        assert await marked.read() == b""
        server.write(b"still there")
        assert await unmarked.readexactly(11) == b"still there"
        rig.end(second)
        assert await unmarked.read() == b""


@on_a_nodes_loop
async def test_a_mark_gives_a_step_its_own_rights_and_none_of_the_step_beside_it() -> None:
    async with passage(permit('Host::"bank.test:PORT"', 'principal == Step::"refund/pay"')) as rig:
        visit = rig.visit("prepare", "pay")
        assert await rig.is_reset("bank.test", (visit, "prepare"))
        assert not await rig.is_reset("bank.test", (visit, "pay"))
        assert [(use.step, use.verdict.answer) for use in rig.uses] == [("prepare", "no"), ("pay", "yes")]


@pytest.mark.parametrize("resets", [0, 1])
@on_a_nodes_loop
async def test_a_connection_that_was_not_yet_seen_when_its_step_returned_is_not_lost(resets: int) -> None:
    async with passage(BANK) as rig:
        visit = rig.visit("pay")
        with socket.create_connection((await rig.resolve("bank.test"), rig.port)) as step:
            step.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))
            step.sendall(b"last words")
        rig.passage.accept_pending()
        rig.end(visit)
        rig.passage.close()
        there, _ = await rig.arrived.get()
        assert await there.read() == b"last words"


# ---- bounds


@on_a_nodes_loop
async def test_an_attempt_has_256_connections_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    assert passages.connections_max == 256
    monkeypatch.setattr(passages, "connections_max", 3)
    async with passage(BANK) as rig:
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
async def test_all_steps_together_have_a_bound_too(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(passages, "node_connections_max", 2)
    async with passage(BANK) as rig:
        found = [await rig.is_reset("bank.test", (rig.visit("pay"), "pay")) for _ in range(3)]
        assert found == [False, False, True]
        assert "(limit: node_connections_max=2)" in rig.refusals[0]


@on_a_nodes_loop
async def test_an_attempt_has_64_names() -> None:
    async with passage(BANK) as rig:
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
async def test_the_rules_are_not_asked_without_end_for_an_attempt_that_tries_place_after_place(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(passages, "refused_max", 2)
    async with passage(BANK) as rig:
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


def test_a_runner_that_tells_more_than_it_may_is_not_heard(monkeypatch: pytest.MonkeyPatch) -> None:
    rig, asked = DoorRig(permit('Host::"bank.test:443"')), set()
    visit, verdict = rig.visit("pay"), rig.door.verdict
    monkeypatch.setattr(rig.door, "verdict", lambda *it, **more: asked.add(it[3]) or verdict(*it, **more))
    for port in range(1, 2 * access_hints_max):
        handle_access_hint(rig.door, visit, FromAccessHint(1, "pay", "connect", "other.test", port))
    assert len(asked) == access_hints_max
