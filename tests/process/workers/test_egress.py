"""Tests that sandboxed steps reach only permitted hosts, using unmodified libraries and servers on loopback."""

from __future__ import annotations

import shutil
import socket
import ssl
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest

from node.identity.authority import CertificateAuthority, make_key_and_csr
from tests.support.nodes.node_process import NodeProcess
from tests.support.rigs.access_broker_rig import access_broker_node, one_step, put_rules, run
from tests.support.rigs.egress_proxy_rig import permit
from tests.support.rigs.sandbox_rig import needs_sandbox
from tests.support.servers.postgres import POSTGRES, postgres
from tests.transcripts import transcribed
from tests.waiting import eventually

REDIS = shutil.which("redis-server")
SHOP = 'principal in Workflow::"shop"'


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.server.hosts.append(self.headers["Host"].partition(":")[0])
        self.server.wish = self.headers["Connection"]
        _, is_moved, to = self.path.partition("?to=")
        self.send_response(302 if is_moved else 200)
        self.send_header("Location", to)
        self.end_headers()
        self.wfile.write(f"hello {self.path}".encode())

    def log_message(self, *_: Any) -> None:
        pass


@contextmanager
def web_server(tls: ssl.SSLContext | None = None) -> Iterator[Any]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.hosts = []
        if tls is not None:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        yield server
        server.shutdown()


class EgressRig:
    """The node, servers and policies that all tests share, because each policy change starts a new runner."""

    def __init__(self, stack: ExitStack, directory: Any) -> None:
        authority = CertificateAuthority.create("c")
        key, csr = make_key_and_csr("n1")
        (directory / "pem").write_bytes(
            key + authority.sign(csr, "n1", role="voter", hosts=["api.bank.localhost"])
        )
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(directory / "pem")
        self.ca = authority.ca_cert.decode()
        self.web, self.other = stack.enter_context(web_server()), stack.enter_context(web_server())
        self.secure = stack.enter_context(web_server(tls))
        self.plain = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.plain.settimeout(30)
        self.plain_port = self.plain.getsockname()[1]
        self.postgres = stack.enter_context(postgres()) if POSTGRES else None
        self.redis_port = _start_redis(stack, directory) if REDIS else 1
        options = ("--allow-http", "--allow-localhost", "--slots", "1")
        self.node: NodeProcess = stack.enter_context(
            access_broker_node(directory, "tests.process.workers.egress_steps", *options)
        )
        permitted = [
            f'Domain::"bank.localhost:{self.web.server_port}"',
            f'Host::"127.0.0.1:{self.web.server_port}"',
            f'Host::"api.bank.localhost:{self.secure.server_port}"',
            f'Host::"localhost:{self.plain_port}"',
            f'Domain::"db.localhost:{self.postgres.port if self.postgres else 1}"',
            f'Host::"cache.localhost:{self.redis_port}"',
        ]
        put_rules(self.node, "".join(permit(each, SHOP) for each in permitted))

    def run(self, step_type: str, /, **data: Any) -> Any:
        return run(self.node, "shop", one_step("it", step_type, **data))

    def url(self, host: str, path: str = "/") -> str:
        return f"http://{host}:{self.web.server_port}{path}"

    def line_about(self, execution: Any, step: str) -> str:
        """Wait for the first log line of the execution that names the step, and return its text."""
        path = f"/v1/executions/{execution['id']}/logs"
        return eventually(
            lambda: [
                line["text"] for line in self.node.request("GET", path)["lines"] if step in line["text"]
            ],
            what=f"a log line about {step}",
        )[0]


def _start_redis(stack: ExitStack, directory: Any) -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    command = [REDIS, "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    process = stack.enter_context(subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE))
    stack.callback(process.kill)
    assert any(b"Ready to accept" in line for line in process.stdout)
    return port


@pytest.fixture(scope="module")
def place(tmp_path_factory):
    with ExitStack() as stack:
        yield EgressRig(stack, tmp_path_factory.mktemp("connections"))


@needs_sandbox
@pytest.mark.parametrize(
    ("step", "host"),
    [("fetch", "api.bank.localhost"), ("fetch", "127.0.0.1"), ("fetch_in_child", "bank.localhost")],
)
def test_urllib_reaches_what_is_permitted(place, step, host):
    found = place.run(step, url=place.url(host))
    assert found.get("final_output") == "hello /", found


@needs_sandbox
def test_urllib_reaches_no_other_name_port_or_address(place):
    before = len(place.web.hosts)
    for url, words in (
        (place.url("other.localhost"), "Name or service not known"),
        (place.url("127.0.0.2"), "onnection"),
        (place.url("cache.localhost"), "onnection"),
        (f"http://api.bank.localhost:{place.other.server_port}/", "Connection refused"),
        (f"http://127.0.0.1:{place.other.server_port}/", "Connection refused"),
    ):
        assert words in place.run("fetch", url=url)["error"]["message"]
    foreign = run(place.node, "payroll", one_step("it", "fetch", url=place.url("api.bank.localhost")))
    assert "Name or service not known" in foreign["error"]["message"]
    assert (len(place.web.hosts), place.other.hosts) == (before, [])


@needs_sandbox
def test_tls_passes_through_without_being_terminated(place):
    url = f"https://api.bank.localhost:{place.secure.server_port}/"
    assert place.run("fetch", url=url, ca=place.ca)["final_output"] == "hello /"


@needs_sandbox
@pytest.mark.skipif(POSTGRES is None, reason="PostgreSQL is not installed")
def test_psycopg_reaches_its_database_by_the_permitted_name_only(place):
    login = {"port": place.postgres.port, "user": place.postgres.user, "password": place.postgres.password}
    assert place.run("query", host="main.db.localhost", **login).get("final_output") == 42
    for host in ("main.localhost", "127.0.0.1"):
        assert "OperationalError" in place.run("query", host=host, **login)["error"]["message"]


@needs_sandbox
@pytest.mark.skipif(REDIS is None, reason="Redis is not installed")
def test_redis_is_reached_by_a_client_that_outlives_attempts(place):
    refused = place.run("count", host="localhost", port=place.redis_port)
    assert "ConnectionError" in refused["error"]["message"]
    counted = [place.run("count", host="cache.localhost", port=place.redis_port) for _ in range(3)]
    assert [each.get("final_output") for each in counted] == [1, 2, 3]


@needs_sandbox
def test_data_sent_before_a_step_returns_arrives_and_the_connection_closes(place):
    assert (
        place.run("send_and_return", host="localhost", port=place.plain_port, size=300_000)["status"]
        == "completed"
    )
    line, _ = place.plain.accept()
    line.settimeout(30)
    with line, line.makefile("rb") as said:
        assert len(said.read()) == 300_000


@needs_sandbox
def test_of_two_async_attempts_in_one_runner_each_has_its_own_connection(place):
    workflow = one_step("it", "wait_for_word", host="localhost", port=place.plain_port)
    place.node.request("POST", "/v1/workflows", {"id": "shop", "workflow": workflow})
    lines = []
    with ExitStack() as stack:
        for _ in range(2):
            place.node.request("POST", "/v1/executions", {"workflow_id": "shop", "wait_s": 0})
            lines.append(stack.enter_context(place.plain.accept()[0]))
        for line in reversed(lines):  # The second connection was opened while both attempts ran.
            line.settimeout(30)
            line.sendall(b"go\n")
            assert line.recv(1) == b""


@needs_sandbox
def test_the_reason_for_a_failed_connection_is_in_the_attempt_log(place):
    with web_server() as gone:
        pass
    port = gone.server_port
    rules = place.node.request("GET", "/v1/access/rules")["text"]
    put_rules(place.node, rules + permit(f'Host::"localhost:{port}"', 'principal in Workflow::"late"'))
    found = run(place.node, "late", one_step("it", "fetch", url=f"http://localhost:{port}/"))
    assert place.line_about(found, "late/it") == transcribed(f"localhost:{port}")


def test_an_http_redirect_to_a_forbidden_host_is_denied_and_not_retried(place):
    assert place.run("http", url=place.url("api.bank.localhost"))["final_output"] == "hello /"
    before = len(place.web.hosts)
    workflow = one_step("it", "http", url=place.url("bank.localhost", "/?to=" + place.url("other.localhost")))
    workflow["nodes"][0]["policy"]["retry"]["max_attempts"] = 3
    error = run(place.node, "shop", workflow)["error"]
    assert error["code"] == "step_refused"
    assert error["message"] == transcribed("shop/it", f"other.localhost:{place.web.server_port}")
    assert place.web.hosts[before:] == ["bank.localhost"]


def test_egress_policies_apply_to_http_steps_of_language_v1(place):
    drawn = {"id": "it", "type": "http", "data": {"url": place.url("other.localhost")}}
    error = run(place.node, "old", {"nodes": [drawn], "edges": []})["error"]
    assert error["message"] == transcribed("other.localhost")


@needs_sandbox
def test_an_http_step_after_a_python_step_connects_from_inside_the_sandbox(place):
    def after_python(host: str) -> Any:
        workflow = one_step("it", "http", url=place.url(host, "/{{ length(input) }}"))
        del workflow["nodes"][0]["policy"]  # With a policy, the step would get its own task.
        workflow["nodes"].insert(0, {"id": "first", "type": "choose_path", "data": {}})
        workflow["edges"] = [{"source": "first", "target": "it"}]
        return run(place.node, "shop", workflow)

    found = after_python("api.bank.localhost")
    assert found.get("final_output") == "hello /7", found["error"]
    assert place.web.wish == "close", "no pool keeps what ends with its attempt"
    assert after_python("other.localhost")["error"]["code"] == "step_refused"


@needs_sandbox
def test_denied_hosts_and_hosts_used_without_policies_are_logged_with_their_ports(place):
    refused = place.run("fetch", url=place.url("nobody.localhost"))
    port = place.web.server_port
    assert place.line_about(refused, "shop/it") == transcribed(f"nobody.localhost:{port}")
    rules = place.node.request("GET", "/v1/access/rules")["text"]
    put_rules(place.node, "")
    moved = place.url("first.localhost", "/?to=" + place.url("second.localhost"))
    assert run(place.node, "open", one_step("it", "http", url=moved))["status"] == "completed"
    put_rules(place.node, rules)
    told = str(place.node.request("GET", "/v1/access/reach?workflow=open"))
    assert all(f"{host}.localhost:{port}" in told for host in ("first", "second"))
