"""Tests `http` steps under an egress policy, with the real client and access broker and a loopback server."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest
from aiohttp import web

from node.language.steps.base import HttpFailed, HttpRequest, Settings
from node.worker.broker.access_broker import StepRefused
from node.worker.connections import authorizer
from node.worker.connections.authorizer import EgressAuthorizer
from node.worker.http_steps import client
from node.worker.http_steps.client import AiohttpClient
from node.worker.http_steps.proxies import read_proxies
from node.worker.settings import WorkerSettings
from tests.support.rigs.egress_proxy_rig import LOCAL, SERVER, AccessBrokerRig, forbid, permit
from tests.support.servers.http_proxy import running_proxy
from tests.transcripts import transcribed

OTHER = "127.0.0.5"


class Rig(AccessBrokerRig):
    """Runs a server on `SERVER` and `OTHER` that responds with its own address and the client's port."""

    port = 0

    def __init__(self) -> None:
        super().__init__("")
        self.requests = 0
        self.use(WorkerSettings(language=LOCAL))

    def use(self, settings: WorkerSettings) -> None:
        self.door.register_provider("connect", EgressAuthorizer(self.door, settings, self.lookup).for_request)
        self.client = AiohttpClient(lookup=self.lookup, proxies=settings.proxies)

    def rule(self, text: str) -> None:
        self.rules.text = text.replace("PORT", str(self.port))

    async def answer(self, request: web.Request) -> web.Response:
        self.requests += 1
        if "to" in request.query:
            raise web.HTTPFound(f"http://{request.query['to']}:{self.port}/")
        assert request.transport is not None
        here, there = (request.transport.get_extra_info(name) for name in ("sockname", "peername"))
        return web.Response(text=f"{here[0]} {there[1]}")

    async def get(self, host: str, query: str = "", *, is_ruled: bool = True) -> list[str]:
        visit = self.visit(http_step="fetch")

        async def admit(scheme: str, host: str, port: int) -> list[str]:
            return await self.door.handle_request(visit, "fetch", "connect", f"{scheme}://{host}:{port}")

        request = HttpRequest("GET", f"http://{host}:{self.port}/?{query}", LOCAL)
        return (await self.client(request, admit if is_ruled else None)).body.decode().split()


@pytest.fixture
async def rig() -> AsyncIterator[Rig]:
    made = Rig()
    runner = web.ServerRunner(web.Server(made.answer))
    await runner.setup()
    await web.TCPSite(runner, SERVER, 0).start()
    made.port = runner.addresses[0][1]
    await web.TCPSite(runner, OTHER, made.port).start()
    made.rule(permit('Domain::"bank.test:PORT"'))
    yield made
    await made.client.close()
    await runner.cleanup()


async def test_every_redirect_is_authorized_and_a_denied_name_is_not_looked_up(rig: Rig) -> None:
    assert (await rig.get("BANK.test.", "to=api.bank.test"))[0] == SERVER
    with pytest.raises(
        StepRefused,
        check=lambda error: (
            str(error).replace(str(rig.port), "<port>") == transcribed("refund/fetch", "other.test:<port>")
        ),
    ):
        await rig.get("bank.test", "to=other.test")
    assert (rig.looked_up, rig.requests) == (["bank.test", "api.bank.test"], 3)


async def test_connection_reuse_does_not_bypass_the_policy(rig: Rig) -> None:
    assert await rig.get("bank.test") == await rig.get("bank.test")
    rig.rule(permit('Host::"other.test:PORT"'))
    with pytest.raises(StepRefused):
        await rig.get("bank.test")


async def test_a_connection_that_another_tenant_made_to_a_forbidden_address_is_not_taken(rig: Rig) -> None:
    rig.rule(permit('Domain::"bank.test:PORT"') + forbid(f'Host::"{OTHER}:PORT"'))
    rig.names["bank.test"] = [OTHER]
    assert (await rig.get("bank.test", is_ruled=False))[0] == OTHER
    rig.names["bank.test"] = [SERVER]
    assert (await rig.get("bank.test"))[0] == SERVER


async def test_a_name_is_looked_up_again_after_a_while(rig: Rig, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(authorizer, "lookup_cache_s", 0.0)
    await rig.get("bank.test")
    rig.names["bank.test"] = [OTHER]
    assert (await rig.get("bank.test"))[0] == OTHER


async def test_with_a_proxy_the_policy_applies_to_the_target_host(rig: Rig) -> None:
    async with running_proxy((SERVER, rig.port)) as proxy:
        rig.use(WorkerSettings(language=LOCAL, proxies=read_proxies(f"127.0.0.1:{proxy.port}", {})))
        rig.names["bank.test"] = []
        with pytest.raises(StepRefused, match=r"other\.test"):
            await rig.get("bank.test", "to=other.test")
        assert len(proxy.requests) == 1


@pytest.mark.parametrize("step", ["prepare", ""])
async def test_only_the_http_step_of_a_task_receives_addresses(rig: Rig, step: str) -> None:
    with pytest.raises(StepRefused, check=transcribed()):
        await rig.door.handle_request(rig.visit("prepare"), step, "connect", f"http://bank.test:{rig.port}")


async def test_a_virtual_address_in_the_sandbox_is_not_treated_as_localhost(
    rig: Rig, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client, "_lookup_in_sandbox", rig.lookup)
    rig.client, strict = AiohttpClient(is_sandboxed=True), Settings(allow_http=True)
    assert (await rig.client(HttpRequest("GET", f"http://bank.test:{rig.port}/", strict))).status == 200
    with pytest.raises(HttpFailed, match="localhost addresses are blocked"):
        await rig.client(HttpRequest("GET", f"http://{SERVER}:{rig.port}/", strict))
