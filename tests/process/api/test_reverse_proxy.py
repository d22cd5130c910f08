"""Tests three nodes behind nginx with only `proxy_pass` configured, so the proxy sends its own `Host` header."""

from __future__ import annotations

import json
import re
import ssl
from collections.abc import Iterator
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request

import pytest

from tests.support.http_requests import urlopen
from tests.support.nodes.cluster_process import Cluster
from tests.support.nodes.node_process import ROOT, NodeProcess, node, run_cli
from tests.support.servers.nginx import NGINX, Nginx, running_behind_nginx, running_nginx
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal._transport.credentials import find_local_access
from thaiyyal.client import Client

pytestmark = [
    pytest.mark.timeout(240),
    pytest.mark.skipif(NGINX is None, reason="no nginx: install nginx-light"),
]

ASKS = {
    "language": 2,
    "nodes": [
        {"id": "boss", "type": "approval", "data": {}},
        {"id": "yes", "type": "expression", "data": {"expression": '"approved by " + input.by'}},
    ],
    "edges": [{"source": "boss", "target": "yes", "sourceHandle": "approved"}],
}


ECHO = {
    "language": 2,
    "nodes": [{"id": "echo", "type": "expression", "data": {"expression": "inputs.text"}}],
    "edges": [],
}
PROXY_PAGE = ROOT / "docs" / "operations" / "reverse-proxy.md"


@pytest.fixture(scope="module")
def behind(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Nginx, Cluster]]:
    with running_behind_nginx(tmp_path_factory.mktemp("proxy"), options=("--slots", "1")) as found:
        yield found


class Page:
    """Sends requests like a page loaded through the proxy over plain HTTP, where browsers omit `Sec-Fetch-Site`."""

    def __init__(self, address: str, token: str) -> None:
        self.address = address
        self.token = token
        self.origin = address

    def ask(self, method: str, path: str, body: Any = None) -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = Request(self.address + path, data=data, method=method)
        request.add_header("Authorization", f"Bearer {self.token}")
        request.add_header("Content-Type", "application/json")
        request.add_header("Origin", self.origin)
        with urlopen(request, timeout=30) as answer:
            return json.load(answer)


@pytest.fixture(scope="module")
def page(behind: tuple[Nginx, Cluster]) -> Page:
    proxy, cluster = behind
    printed = run_cli("console", node=cluster.alive()[0])
    link, _, token = printed.stdout.strip().partition("/#/login?token=")
    assert link == proxy.address, printed
    return Page(link, token)


def test_the_link_of_one_node_logs_in_at_every_node(page: Page) -> None:
    who = [page.ask("GET", "/v1/whoami") for _ in range(6)]  # nginx uses round robin.
    assert {each["role"] for each in who} == {"admin"}


def test_a_page_behind_a_proxy_starts_approves_and_cancels(page: Page) -> None:
    approved, cancelled = (page.ask("POST", "/v1/executions", {"workflow": ASKS})["id"] for _ in range(2))
    for _ in range(3):  # Reach each node at least once.
        page.ask("POST", "/v1/workflows:validate", {"workflow": ASKS})
    page.ask(
        "POST",
        f"/v1/executions/{approved}/signals/approval:boss",
        {"payload": {"approved": True, "by": "ann"}},
    )
    page.ask("POST", f"/v1/executions/{cancelled}/cancel", {"reason": "not any more"})
    ended = page.ask("GET", f"/v1/executions/{approved}?wait_s=30")
    login = page.ask("GET", "/v1/whoami")["subject"]
    assert (ended["status"], ended["final_output"]) == ("completed", f"approved by {login}")
    eventually(
        lambda: page.ask("GET", f"/v1/executions/{cancelled}")["status"] == "cancelled",
        what="the other one is cancelled",
    )


def test_a_cross_origin_request_is_rejected_and_the_error_names_the_option(page: Page) -> None:
    other = Page(page.address, page.token)
    other.origin = "https://evil.example"
    with pytest.raises(HTTPError) as refused:
        other.ask("POST", "/v1/executions", {"workflow": ASKS})
    problem = json.load(refused.value)
    assert (refused.value.code, problem["code"]) == (403, "cross_origin")
    assert "`--public-url https://evil.example`" in problem["what_to_do"]


# ---- The configuration in docs/operations/reverse-proxy.md -------------------------------------------------


@pytest.fixture(scope="module")
def documented(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Nginx, NodeProcess]]:
    """Run the documented nginx configuration in front of one TLS node. Only addresses and file paths are changed."""
    folder = tmp_path_factory.mktemp("documented")
    with running_nginx(folder / "nginx") as proxy:
        public = f"https://127.0.0.1:{proxy.port}"
        with node(folder / "node", "--api-tls", "--slots", "1", "--public-url", public) as found:
            security = found.data_dir / "security"
            [lines] = re.findall(r"```nginx\n(.*?)```", PROXY_PAGE.read_text(), re.DOTALL)
            for written, here in {
                "server hosta.example.org:7410;": f"server {found.address.removeprefix('https://')};",
                "server hostb.example.org:7410;": "",
                "server hostc.example.org:7410;": "",
                "listen 443 ssl;": f"listen 127.0.0.1:{proxy.port} ssl;",
                "/etc/ssl/flows.crt": f"{security}/node.crt",
                "/etc/ssl/flows.key": f"{security}/node.key",
                "/etc/ssl/thaiyyal-ca.crt": f"{security}/ca.crt",
            }.items():
                assert written in lines
                lines = lines.replace(written, here)
            proxy.trusted = ssl.create_default_context(cafile=security / "ca.crt")
            proxy.configure(lines)
            yield proxy, found


@pytest.fixture
def through(documented: tuple[Nginx, NodeProcess]) -> Client:
    proxy, found = documented
    access = find_local_access(found.address)
    assert access is not None
    return Client(proxy.address, token=access.token, ca=found.data_dir / "security" / "ca.crt")


async def test_the_documented_proxy_streams_events_while_the_execution_is_running(through: Client) -> None:
    async with through as client:
        execution = await client.start(ASKS)
        async for event in client.events(execution.id):
            # If the proxy buffered events, this one would never arrive.
            if event.type == "step_waiting":
                await client.signal(execution.id, "approval:boss", {"approved": True, "by": "ann"})
        assert event.type == "execution_completed"


async def test_big_bodies_and_long_tokens_come_through_the_documented_proxy(
    documented: tuple[Nginx, NodeProcess], through: Client
) -> None:
    async with through as client:
        text = "x" * 3_000_000
        ended = await client.run(ECHO, inputs={"text": text})
        assert ended.final_output == text
    proxy, _ = documented
    request = Request(f"{proxy.address}/v1/whoami", headers={"Authorization": "Bearer " + "t" * 16 * 1024})
    with pytest.raises(HTTPError) as refused:
        urlopen(request, timeout=30, context=proxy.trusted)
    assert json.load(refused.value)["detail"] == transcribed()
