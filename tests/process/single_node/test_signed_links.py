"""Tests what the holder of a signed link from `link(…)` can and cannot do, on a real node."""

from __future__ import annotations

import json
import re
import threading
from collections.abc import Iterator
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import pytest

from tests.support.nodes.node_process import NodeProcess, node, run_cli
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.client import ApiError, SyncClient

pytestmark = pytest.mark.smoke

PUBLIC = "https://flows.example.org"
JSON = {"Content-Type": "application/json"}
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
BROWSER = {"Accept": "text/html,application/xhtml+xml,*/*;q=0.8"}


@pytest.fixture(scope="module")
def process(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    folder = tmp_path_factory.mktemp("links")
    options = ("--slots", "1", "--public-url", PUBLIC, "--allow-http", "--allow-localhost")
    with node(folder / "data", *options) as running:
        yield running
        assert "Traceback" not in running.log_text()


@pytest.fixture(scope="module")
def client(process: NodeProcess) -> Iterator[SyncClient]:
    with process.client() as connected:
        yield connected


class Answer(NamedTuple):
    status: int
    text: str
    headers: dict[str, str]

    @property
    def code(self) -> str:
        return str(json.loads(self.text)["code"])

    @property
    def words(self) -> str:
        """The text that a browser shows for this page, with a placeholder for each date."""
        text = " ".join(re.sub(r"<[^>]*>", " ", self.text.partition("<body>")[2]).split())
        return re.sub(r"\w{3}, \d+ \w{3} \d{4}", "<date>", text)


def send(process: NodeProcess, address: str, body: bytes | None = b"{}", **headers: str) -> Answer:
    """Send an unauthenticated POST request, or a GET request if `body` is `None`."""
    connection = HTTPConnection(urlsplit(process.address).netloc, timeout=30)
    try:
        path = address.removeprefix(PUBLIC)
        connection.request("GET" if body is None else "POST", path, body, headers)
        answer = connection.getresponse()
        return Answer(answer.status, answer.read().decode(), dict(answer.getheaders()))
    finally:
        connection.close()


class Waiting(NamedTuple):
    """A waiting execution and the signed link that it created."""

    id: str
    address: str


def started(client: SyncClient, signal: str, *nodes: dict[str, Any], is_computed: bool = False) -> Waiting:
    """Start an execution that creates a signed link and then runs the waiting steps `nodes` in sequence.

    Validation cannot check the link if its signal's name is computed.
    """
    expression = f'link(inputs.signal ?? "{signal}")' if is_computed else f'link("{signal}")'
    made = {"id": "made", "type": "expression", "data": {"expression": expression}}
    steps = [made, *nodes]
    edges = [{"source": a["id"], "target": b["id"]} for a, b in pairwise(steps)]
    id = client.start(workflow={"language": 2, "nodes": steps, "edges": edges}).id

    def address() -> Any:
        found = client.get(id)
        return found.status == "waiting" and found.node_results.get("made")

    return Waiting(id, eventually(address, what="it waits"))


def wait_signal(name: str, id: str = "wait") -> dict[str, Any]:
    return {"id": id, "type": "wait_signal", "data": {"name": name}}


def received_payload(client: SyncClient, waiting: Waiting) -> Any:
    ended = client.get(waiting.id, wait_s=20)
    assert ended.status == "completed", ended
    return ended.final_output["payload"]


def test_a_post_sends_the_signal_with_its_body_as_the_payload(
    process: NodeProcess, client: SyncClient
) -> None:
    waiting = started(client, "paid", wait_signal("paid"))
    assert re.fullmatch(rf"{PUBLIC}/v1/links/{waiting.id}/paid/[0-9a-f]{{32}}", waiting.address)
    answer = send(process, waiting.address, b'{"amount": 5, "ok": [true]}', **JSON)
    assert (answer.status, json.loads(answer.text)) == (200, {"received": True})
    assert received_payload(client, waiting) == {"amount": 5, "ok": [True]}


@pytest.mark.parametrize(
    ("query", "body", "headers", "value"),
    [
        ("", b"a=1&b=x+y", FORM, {"a": "1", "b": "x y"}),
        ("?status=ok&n=2", b"", {}, {"status": "ok", "n": "2"}),
        ("?status=ok", b'{"n": 2}', JSON, {"n": 2}),
        ("", b"", {}, None),
        ("", b"done", {"Content-Type": "text/plain"}, "done"),
        ("", b'{"$payload": "%b"}' % (b"0" * 64), JSON, {"$payload": "0" * 64}),
    ],
)
def test_every_supported_body_format_is_parsed(
    process: NodeProcess, client: SyncClient, query: str, body: bytes, headers: dict[str, str], value: Any
) -> None:
    waiting = started(client, "paid", wait_signal("paid"))
    assert send(process, waiting.address + query, body, **headers).status == 200
    assert received_payload(client, waiting) == value


def test_the_documented_payment_callback_can_arrive_before_the_service_responds(
    process: NodeProcess, client: SyncClient
) -> None:
    manual = (Path(__file__).parents[3] / "docs/guides/signed-links.md").read_text()
    workflow = json.loads(manual.partition("```json\n")[2].partition("```")[0])

    class Service(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            asked = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            answer = send(process, asked["webhook"], b'{"status": "paid"}', **JSON)
            self.send_response(answer.status)
            self.send_header("Content-Length", "0")
            self.end_headers()

        def log_message(self, format: str, *args: object) -> None:
            """Suppress request logging."""

    with ThreadingHTTPServer(("127.0.0.1", 0), Service) as service:
        serving = threading.Thread(target=service.serve_forever)
        serving.start()
        try:
            workflow["nodes"][0]["data"]["url"] = f"http://127.0.0.1:{service.server_port}/"
            ended = client.run(workflow, inputs={"order": "A-17", "amount": 5}, timeout_s=20)
        finally:
            service.shutdown()
            serving.join()
    assert (ended.status, ended.final_output) == ("completed", "A-17 is paid")


def test_a_signal_that_arrives_before_the_step_waits_is_buffered(
    process: NodeProcess, client: SyncClient
) -> None:
    waiting = started(client, "paid", wait_signal("first", "first"), wait_signal("paid"))
    assert send(process, waiting.address, b'{"n": 1}', **JSON).status == 200
    client.signal(waiting.id, "first")
    assert received_payload(client, waiting) == {"n": 1}


def test_a_repeated_request_counts_once(process: NodeProcess, client: SyncClient) -> None:
    waiting = started(client, "paid", wait_signal("paid", "one"), wait_signal("paid"))
    for body, headers in ((b'{"n": 1}', {}), (b'{"n": 1}', {}), (b'{"n": 2}', {"Idempotency-Key": "a"})):
        assert send(process, waiting.address, body, **JSON, **headers).status == 200
    assert received_payload(client, waiting) == {"n": 2}
    for body, status in ((b'{"n": 2}', 200), (b'{"n": 3}', 422)):
        assert send(process, waiting.address, body, **JSON, **{"Idempotency-Key": "a"}).status == status
    late = send(process, waiting.address, b'{"n": 3}', **JSON)
    assert (late.status, late.code) == (410, "gone")


def test_a_link_is_valid_only_for_its_execution_and_signal(process: NodeProcess, client: SyncClient) -> None:
    """The response must also not reveal whether the execution exists."""
    waiting = started(client, "paid", wait_signal("paid"), wait_signal("refunded", "other"))
    other = started(client, "paid", wait_signal("paid"))
    token = waiting.address.rpartition("/")[2]
    wrong = [
        waiting.address.replace("/paid/", "/refunded/"),
        waiting.address.replace(waiting.id, other.id),
        waiting.address.replace(waiting.id, "0" * 26),
        waiting.address[:-1] + ("0" if token[-1] != "0" else "1"),
        waiting.address.replace(token, token.upper() if token.upper() != token else "x"),
        waiting.address.replace(token, "%C3%BC%00"),
    ]
    answers = {
        (send(process, address, body).status, method)
        for address in wrong
        for method, body in (("GET", None), ("POST", b"{}"))
    }
    assert answers == {(404, "GET"), (404, "POST")}
    texts = {re.sub(r'"request_id":"[^"]*"', "", send(process, address).text) for address in wrong}
    assert len(texts) == 1
    assert {client.get(waiting.id).status, client.get(other.id).status} == {"waiting"}


def test_a_click_sends_nothing_and_its_page_has_a_button_that_does(
    process: NodeProcess, client: SyncClient
) -> None:
    waiting = started(client, "paid", wait_signal("paid"))
    page = send(process, waiting.address + "?from=mail", None, **BROWSER)
    assert (page.status, page.headers["Content-Type"]) == (200, "text/html; charset=utf-8")
    assert re.search('<form method="post">.*</button>', page.text)
    assert page.words == transcribed()
    assert "<script" not in page.text
    assert "frame-ancestors 'none'" in page.headers["Content-Security-Policy"]
    assert waiting.id not in page.text
    assert client.get(waiting.id).status == "waiting"
    pressed = send(process, waiting.address + "?from=mail", b"", **FORM, **BROWSER, Origin="null")
    assert (pressed.status, pressed.words) == (200, transcribed())
    assert received_payload(client, waiting) == {"from": "mail"}
    assert send(process, waiting.address, None, **BROWSER).status == 410


def test_an_approval_without_named_approvers_is_decided_on_its_page(
    process: NodeProcess, client: SyncClient
) -> None:
    waiting = started(client, "approval:boss", {"id": "boss", "type": "approval", "data": {}})
    page = send(process, waiting.address, None)
    assert sorted(re.findall(r'name="(\w+)" value="(\w+)"', page.text), reverse=True) == [
        ("approved", "true"),
        ("approved", "false"),
    ]
    wrong = send(process, waiting.address, b'{"approved": "yes"}', **JSON)
    assert (wrong.status, wrong.code) == (422, "decision_invalid")
    assert send(process, waiting.address, b"comment=&approved=true", **FORM, **BROWSER).status == 200
    result = client.get(waiting.id, wait_s=20).final_output
    assert (result["approved"], result["by"], result["comment"]) == (True, "link", None)


def test_a_link_cannot_bypass_named_approvers(process: NodeProcess, client: SyncClient) -> None:
    """A link does not count as an approver, even if an approver is named "link"."""
    names = ["ann", "link", "approval:boss"]
    boss = {"id": "boss", "type": "approval", "data": {"approvers": names}}
    waiting = started(client, "approval:boss", boss, is_computed=True)
    assert send(process, waiting.address, None).words == transcribed()
    refused = send(process, waiting.address, b'{"approved": true}', **JSON)
    assert (refused.status, refused.code) == (403, "not_an_approver")
    assert "ann" not in refused.text
    assert client.get(waiting.id).status == "waiting"


def test_a_body_that_is_too_large_or_nested_too_deeply_is_refused(
    process: NodeProcess, client: SyncClient
) -> None:
    waiting = started(client, "paid", wait_signal("paid"))
    assert send(process, waiting.address, b"x" * (5 * 1024 * 1024 + 1)).status == 413
    assert (
        send(process, waiting.address, b"&".join(b"f%d=1" % n for n in range(20_000)), **FORM).status == 400
    )
    assert client.get(waiting.id).status == "waiting"
    big = json.dumps({"text": "x" * 1_000_000}).encode()
    assert send(process, waiting.address, big, **JSON).status == 200
    assert received_payload(client, waiting) == {"text": "x" * 1_000_000}


def test_requests_to_one_execution_are_rate_limited(process: NodeProcess, client: SyncClient) -> None:
    waiting = started(client, "paid", wait_signal("other", "first"), wait_signal("paid"))
    answers = [send(process, waiting.address, b"%d" % n, **JSON) for n in range(60)]
    assert {answer.status for answer in answers} == {200, 429}
    assert waiting.id not in answers[-1].text
    client.cancel(waiting.id)


def test_the_audit_log_records_link_use_without_the_url(process: NodeProcess, client: SyncClient) -> None:
    waiting = started(client, "paid", wait_signal("paid"))
    token = waiting.address.rpartition("/")[2]
    send(process, waiting.address, b"1", **JSON)
    send(process, waiting.address, b"2", **JSON)

    def records() -> Any:
        found = process.request("GET", "/v1/audit?limit=100")["records"]
        mine = [each for each in found if each["who"] == "link" and each["target"].startswith(waiting.id)]
        return len(mine) == 2 and found

    found = eventually(records, what="both are told")
    told = {
        (each["action"], each.get("outcome", "done"))
        for each in found
        if waiting.id in each.get("target", "")
    }
    assert {("signalExecution", "done"), ("sendByLink", "gone")} <= told
    assert token not in json.dumps(found)
    assert token not in process.log_text()


def test_links_work_in_another_tenant(process: NodeProcess) -> None:
    with SyncClient(process.address, tenant="acme") as acme:
        waiting = started(acme, "paid", wait_signal("paid"))
        assert send(process, waiting.address, b'{"n": 1}', **JSON).status == 200
        assert received_payload(acme, waiting) == {"n": 1}


def test_a_new_key_invalidates_all_earlier_links(process: NodeProcess, client: SyncClient) -> None:
    waiting = started(client, "paid", wait_signal("paid"))
    assert run_cli("cluster", "encryption", "rotate-link-key", node=process).returncode == 0
    assert send(process, waiting.address).status == 404
    again = started(client, "paid", wait_signal("paid"))
    assert send(process, again.address).status == 200
    client.signal(waiting.id, "paid")


def test_a_link_cannot_be_created_without_an_execution(client: SyncClient) -> None:
    """Rate limit keys are computed before the execution exists."""
    keyed = {
        "id": "a",
        "type": "number",
        "data": {"value": 1},
        "policy": {"rate": {"key": "link('a')", "per_second": 1}},
    }
    with pytest.raises(ApiError, check=transcribed("link()")):
        client.start(workflow={"language": 2, "nodes": [keyed], "edges": []})
