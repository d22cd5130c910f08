"""Tests that a connection's password is redacted wherever a package prints, returns or raises it."""

from __future__ import annotations

import base64
import json
from urllib.error import HTTPError

import pytest

from tests.features.integrations.connections.rig import cli, key_file
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import run_cli
from tests.support.rigs.access_broker_rig import one_step, run
from tests.support.samples.wheels import make_wheel
from tests.waiting import eventually

pytestmark = pytest.mark.shard("access")

CORE = "Zq7vK2xw9Lm4"  # Unchanged by URL, JSON and Python escaping.
PASSWORD = f"p@ss {CORE}/ö&\"'\\+%"
SHORT = f"{CORE[:6]}-8"

SOURCE = """
import asyncio, base64, json, logging, os, subprocess, sys, threading, time, warnings
from urllib.parse import quote, quote_plus
from thaiyyal.contract.connections import Connection, ConnectionFailed
from thaiyyal.contract.fields import Secret
from thaiyyal.contract.triggers import Event, trigger
from thaiyyal.step_types import StepContext, StepFailed, step_type

def forms(password):
    data = password.encode()
    return " ".join([password, quote(data), quote(data, safe=""), quote_plus(data), repr(password), repr(data),
                     ascii(password), json.dumps(password), data.hex(), base64.b64encode(b"me:" + data).decode()])

def shout(password):
    text = forms(password)
    print("printed", text)
    print(text, file=sys.stderr)
    for char in password + "\\n":
        print(char, end="", flush=True)
    for descriptor in (1, 2):
        os.write(descriptor, text.encode() + b"\\n")
    logging.getLogger("blab").error("logged %s", text, extra={"password": password})
    warnings.warn(text)
    subprocess.run(["echo", text])
    thread = threading.Thread(target=lambda: {}[password])
    thread.start()
    thread.join()
    return text

KEPT = {}

class Blab(Connection):
    user: str = ""
    password: Secret

    async def open(self):
        KEPT[self.user] = self.password
        text = shout(self.password)
        if self.user == "nobody":
            raise ConnectionFailed(text, field="password")
        if self.user == "odd":
            raise ConnectionFailed(text, field=self.password, code=self.password)

    async def test(self):
        return shout(self.password)

    async def close(self):
        await asyncio.sleep(0.05)
        raise ValueError(shout(self.password))

@step_type("blab.tell", effect="read")
async def tell(*, how: str, of: str = "", connection: Blab | None = None, ctx: StepContext):
    password = KEPT[of] if of else connection.password
    text = shout(password)
    ctx.log(text, **{"inner": [password], password: 1})
    if of != "short":  # A short password is not redacted from other data: see leak_detector.py.
        ctx.heartbeat({"text": text})
    asyncio.get_running_loop().call_later(0.01, shout, password)
    if how == "raise":
        raise ValueError(text) from KeyError(password)
    if how == "fail":
        raise StepFailed(text, code=password)
    if how == "type":
        raise type(password, (Exception,), {})()
    if how == "long":
        print(password * 2000)
        raise ValueError(password * 2000)
    if how == "odd":
        return {password: object()}
    if how == "exit":
        sys.exit(text)
    if how == "die":
        os._exit(3)
    return {password: [text, text.encode()], "length": len(password), "big": "x" * 50_000 + text}

@trigger("blab.news")
async def news(*, connection: Blab, position: str | None):
    text = shout(connection.password)
    if position is None:
        yield Event({"text": text}, position="1", id=connection.password)
        await asyncio.sleep(0.2)
        yield Event(2, position=connection.password)
    raise ValueError(text)
"""


def find_leak(data: bytes) -> bytes:
    """Return the bytes around a trace of the password, or empty bytes if there is none."""
    core = CORE.encode()
    signs = [
        core[:6],
        core[6:],
        core.hex().encode(),
        *(base64.b64encode(core[at : at + 9]) for at in range(3)),
    ]
    return next((data[max(at - 200, 0) : at + 40] for sign in signs if (at := data.find(sign)) >= 0), b"")


def test_no_password_is_in_any_response_log_history_error_or_file(tmp_path):
    said = {}
    options = [*key_file(tmp_path / "key"), "--slots", "1", "--log-level", "debug"]
    with running_cluster(tmp_path / "cluster", voters=1, workers=1, options=options) as cluster:
        voter, worker = cluster.nodes.values()

        def ask(method, path, body=None):
            try:
                answer = worker.request(method, path, body)
            except HTTPError as error:
                answer = json.load(error)
                assert method == "PUT", answer
            said[f"{len(said)} {method} {path}"] = answer
            return answer

        with voter.client() as client:
            client.packages.add([make_wheel(tmp_path / "wheels", "blab", SOURCE)])
        for fields in ({"pasword": PASSWORD}, {"password": [PASSWORD]}, PASSWORD):
            assert ask("PUT", "/v1/connections/bad", {"type": "blab", "fields": fields})["status"] in (
                400,
                422,
            )
        for user in ("nobody", "odd", "me"):
            form = {"type": "blab", "fields": {"user": user, "password": PASSWORD}}
            tested = ask("POST", f"/v1/connections/{user}/test", form)["nodes"]
            assert [(each["ok"], "[secret" in each["text"]) for each in tested] == [(user == "me", True)] * 2
            ask("PUT", f"/v1/connections/{user}", form)
            ended = said[user] = run(worker, user, one_step("a", "blab.tell", how="return", connection=user))
        assert ended["final_output"]["length"] == len(PASSWORD), "the package has had it"
        ask("PUT", "/v1/connections/short", {"type": "blab", "fields": {"user": "short", "password": SHORT}})
        assert ask("POST", "/v1/connections/short/test", {})["ok"], "the hosts of both nodes have had it"
        for of, how in (("me", "return"), ("me", "fail"), ("short", "raise")):
            for other in ({}, {"connection": "short" if of == "me" else "me"}):
                name = f"stray-{len(said)}"
                said[name] = run(worker, name, one_step("a", "blab.tell", how=how, of=of, **other))
                assert "[secret " in str(said[name])
        for how in ("raise", "fail", "type", "long", "odd", "exit", "die"):
            said[how] = run(worker, how, one_step("a", "blab.tell", how=how, connection="me"))
            assert said[how]["error"]
        assert (
            eventually(lambda: ask("GET", "/v1/connections/nobody")["last_error"], what="its error")["field"]
            == "password"
        )
        ask("POST", "/v1/workflows", {"id": "told", "workflow": one_step("a", "number", value=1)})
        for name in ("me", "short"):
            ask(
                "PUT",
                f"/v1/schedules/{name}",
                {"workflow": "told", "when": {"blab.news": {"connection": name}}},
            )
            assert ask("GET", f"/v1/connections/{name}")["used_by"]["schedules"] == [name]
        for path in ("/v1/schedules/me", "/v1/schedules/short"):
            eventually(
                lambda path=path: "ValueError: [secret" in str(ask("GET", path)["trigger"]["last_error"]),
                what="the error of its second reading",
                every_s=0.2,
            )
            assert ask("GET", path)["trigger"]["messages"] == 1
            ask("GET", f"{path}/log")
            ask("POST", f"{path}/dry-run", {"at": "earliest", "count": 1})
        eventually(
            lambda: "printed [secret" in str(ask("GET", f"/v1/executions/{ended['id']}/logs")),
            what="its lines",
        )
        for each in ask("GET", "/v1/executions")["executions"]:
            for part in ("?steps=1", "/history", "/logs", "/why"):
                ask("GET", f"/v1/executions/{each['id']}{part}")
        for path in (
            "connections",
            "audit?limit=500",
            "dead-letters",
            "breakers",
            "access/reach",
            "secrets",
            "status",
        ):
            ask("GET", f"/v1/{path}")
        said["commands"] = [cli(worker, word, "odd").output for word in ("show", "test")]
        assert run_cli("cluster", "backup", str(tmp_path / "backup"), node=voter).returncode == 0
        worker.stop()
        voter.stop()
        said["logs"] = voter.log_text() + worker.log_text()
    places = {name: json.dumps(answer).encode() for name, answer in said.items()}
    places |= {str(path): path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()}
    found = [f"{name}: {around!r}" for name, data in places.items() if (around := find_leak(data))]
    assert not found, "\n".join(found[:8])
