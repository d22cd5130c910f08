"""Tests that commands and clients use a CLI login, with a real issuer and a real node."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
import stat
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.support.nodes.node_process import NodeProcess, node
from tests.support.servers.oauth_server import CLIENT, INSTALL_DIR, NODE_JS, Person, free_port, issuer
from tests.transcripts import transcribed
from thaiyyal._transport.login_store import find_login
from thaiyyal.client import ApiError, Client, SyncClient

pytestmark = [
    pytest.mark.shard("access"),
    pytest.mark.skipif(
        NODE_JS is None,
        reason=f"no OAuth server: npm install --prefix {INSTALL_DIR.name} oidc-provider in build/tools",
    ),
]


@dataclass
class Terminal:
    """The terminal of a user other than the one who runs the node."""

    node: NodeProcess
    home: Path
    issuer_port: int

    @property
    def environment(self) -> dict[str, str]:
        return {**os.environ, "XDG_STATE_HOME": str(self.home), "THAIYYAL_NODE": self.node.address}

    def begin(self, *arguments: str) -> subprocess.Popen[str]:
        command = [str(Path(sys.executable).with_name("thaiyyal-node")), *arguments]
        return subprocess.Popen(
            command, env=self.environment, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
        )

    def run(self, *arguments: str) -> tuple[int, str]:
        """Run a command, and return its exit status and combined output."""
        with self.begin(*arguments) as process:
            out, err = process.communicate(timeout=60)
            return process.returncode, out + err

    def log_in(self, person: Person, *options: str) -> tuple[int, str]:
        with self.begin("access", "login", *options, self.node.address) as process:
            prompts = process.stderr if "--json" in options else process.stdout
            assert prompts is not None
            shown = ""
            while not (found := re.search(r"http\S+user_code=\S+", shown)):
                line = prompts.readline()
                assert line, process.communicate()
                shown += line
            person.visit(found[0])
            out, err = process.communicate(timeout=60)
            return process.returncode, out if "--json" in options else shown + out + err

    def kept(self) -> dict[str, Any]:
        [login] = json.loads((self.home / "thaiyyal-node/logins.json").read_text())["logins"]
        return dict(login)

    def change(self, **fields: Any) -> None:
        path = self.home / "thaiyyal-node/logins.json"
        path.write_text(json.dumps({"logins": [self.kept() | fields]}))


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[NodeProcess, int]]:
    port = free_port()
    options = ("--oidc-issuer", f"http://127.0.0.1:{port}", "--oidc-client-id", CLIENT)
    folder = tmp_path_factory.mktemp("login")
    grants = "--oidc-grant", "anns=viewer", "--oidc-grant", "adas=admin"
    with node(folder / "n", "--slots", "1", *options, *grants) as process:
        yield process, port


@pytest.fixture
def terminal(running: tuple[NodeProcess, int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Terminal:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))  # for clients of this process
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    return Terminal(running[0], tmp_path, running[1])


def test_all_commands_and_clients_use_the_login_until_logout(terminal: Terminal) -> None:
    assert terminal.run("access", "whoami")[0] == 4
    with issuer(terminal.issuer_port):
        status, told = terminal.log_in(Person("ann"))
        assert (status, told.splitlines()[-1]) == (0, transcribed("jwt:ann")), told
        file = terminal.home / "thaiyyal-node/logins.json"
        assert stat.S_IMODE(file.stat().st_mode) == 0o600
        status, told = terminal.run("access", "whoami")
        assert told == transcribed("jwt:ann", "viewer", "thaiyyal-node access login")
        with SyncClient(terminal.node.address) as client:
            assert client.access.whoami()["subject"] == "jwt:ann"
        token = terminal.kept()["refresh_token"]
        assert terminal.run("access", "logout", terminal.node.address) == (0, transcribed())
        assert terminal.run("access", "whoami")[0] == 4
        assert terminal.run("access", "logout") == (1, transcribed(terminal.node.address))
        with pytest.raises(Exception, match="410"):
            terminal.node.request("POST", "/v1/login:renew", {"refresh_token": token})


def test_concurrent_clients_renew_the_login_only_once(terminal: Terminal) -> None:
    async def ask_together() -> list[Any]:
        async with contextlib.AsyncExitStack() as stack:
            clients = [await stack.enter_async_context(Client(terminal.node.address)) for _ in range(6)]
            return await asyncio.gather(*(client.access.whoami() for client in clients))

    with issuer(terminal.issuer_port):
        terminal.log_in(Person("ann"))
        before = terminal.kept()
        terminal.change(expires_at=time.time() - 1, token="x.y.z")
        assert {who["subject"] for who in asyncio.run(ask_together())} == {"jwt:ann"}
        assert terminal.kept()["refresh_token"] != before["refresh_token"]
        assert terminal.kept()["expires_at"] > time.time() + 500


def test_an_expired_login_is_reported_and_a_login_survives_an_issuer_outage(terminal: Terminal) -> None:
    with issuer(terminal.issuer_port):
        terminal.log_in(Person("ann"))
    terminal.change(expires_at=time.time() + 5)
    assert terminal.run("access", "whoami")[0] == 0, "the token is good for some seconds"
    terminal.change(expires_at=time.time() - 1)
    with terminal.node.client(attempts_max=1) as client, pytest.raises(ApiError) as refused:
        client.access.whoami()
    assert (refused.value.status, refused.value.code) == (503, "unavailable")
    with issuer(terminal.issuer_port):  # The restarted issuer has lost earlier logins.
        for _ in range(2):
            status, told = terminal.run("access", "whoami")
            assert (status, told) == (4, transcribed("jwt:ann", "thaiyyal-node access login"))
        status, out = terminal.log_in(Person("ann"), "--json")
        assert (status, json.loads(out)) == (0, {"logged_in": "jwt:ann", "nodes": [terminal.node.address]})
    assert terminal.run("access", "whoami")[0] == 0
    status, out = terminal.run("access", "logout", "--json")  # The issuer is down, so it revokes nothing.
    assert (status, json.loads(out)) == (0, {"logged_out": True, "revoked": False})


def test_only_a_fresh_login_satisfies_a_policy_on_login_age(terminal: Terminal) -> None:
    old = 'when { principal.login == "jwt" && context.login_age > 12 }'  # the CLI polls every 5 s
    rule = f'@id("fresh") forbid (principal, action == Action::"access:manage", resource) {old};'
    ada = Person("ada")
    with issuer(terminal.issuer_port):
        terminal.log_in(ada)
        with SyncClient(terminal.node.address) as client:
            client.access.put_rules(rule)
            while (listed := terminal.run("access", "tokens", "list"))[0] == 0:
                pass
            assert (listed[0], "thaiyyal-node access login --fresh" in listed[1]) == (4, True), listed
            terminal.change(expires_at=time.time() - 1)
            assert "login_too_old" in terminal.run("access", "tokens", "list")[1], "a renewed one is as old"
            assert terminal.log_in(ada, "--fresh")[0] == 0
            assert ada.proofs == 2
            client.access.put_rules("", remove_all=True)  # A running client picks up the new login too.


def test_a_denied_login_is_not_stored(terminal: Terminal) -> None:
    with issuer(terminal.issuer_port):
        status, told = terminal.log_in(Person("ann", refuses=True))
    assert (status, "login_refused" in told) == (4, True), told
    assert find_login(terminal.node.address) is None


def test_a_token_in_the_environment_takes_precedence_over_a_login(
    terminal: Terminal, monkeypatch: Any
) -> None:
    with issuer(terminal.issuer_port):
        terminal.log_in(Person("ann"))
    monkeypatch.setenv("THAIYYAL_API_TOKEN", "tna1-wrong")
    with (
        SyncClient(terminal.node.address) as client,
        pytest.raises(ApiError, check=transcribed()),
    ):
        client.access.whoami()
