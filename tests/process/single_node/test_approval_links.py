"""Tests the page and the form behind the signed link of an approval, on a real node."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator
from http.client import HTTPConnection
from itertools import pairwise
from typing import Any
from urllib.parse import urlsplit

import pytest

from node.features.approvals.signed_links.upload_quota import held_files_max
from node.identity.master_keys import new_key_text
from node.values.references import PAYLOAD_BYTES_MAX
from tests.process.single_node.test_signed_links import (
    BROWSER,
    FORM,
    JSON,
    PUBLIC,
    Answer,
    Waiting,
    send,
    wait_signal,
)
from tests.support.nodes.node_process import NodeProcess, node
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal import File
from thaiyyal.client import SyncClient

BOSS = {
    "link": True,
    "title": "Refund 120?",
    "text": "The lamp is cracked.",
    "choices": ["refund", "voucher"],
    "form": {"worth": {"type": "number", "required_when": "voucher"}, "scan": {"type": "bytes"}},
    "approvers": ["group:finance"],
}
PNG = b"\x89PNG\r\n\x1a\n"
MULTIPART = {"Content-Type": "multipart/form-data; boundary=between"}


@pytest.fixture(scope="module")
def process(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    """Yield a node with encrypted payloads. Links indicate neither the encryption nor the tests'
    non-default tenant.
    """
    folder = tmp_path_factory.mktemp("questions")
    options = ("--slots", "1", "--public-url", PUBLIC, "--encrypt-payloads")
    with node(folder / "data", *options, env={"THAIYYAL_MASTER_KEY": new_key_text(b"k" * 32)}) as running:
        yield running
        assert "Traceback" not in running.log_text()


@pytest.fixture(scope="module")
def client(process: NodeProcess) -> Iterator[SyncClient]:
    with SyncClient(process.address, tenant="acme") as connected:
        yield connected


def made(link: str) -> dict[str, Any]:
    return {"id": "made", "type": "expression", "data": {"expression": link}}


def start_approval(
    client: SyncClient,
    call: str = 'link("boss", "ann@example.org")',
    *before: dict[str, Any],
    inputs: dict[str, Any] | None = None,
    **data: Any,
) -> Waiting:
    """Start an approval with a signed link. `before` holds the steps between creating the link and the approval."""
    steps = [made(call), *before, {"id": "boss", "type": "approval", "data": BOSS | data}]
    edges = [{"source": a["id"], "target": b["id"]} for a, b in pairwise(steps)]
    id = client.start({"language": 2, "nodes": steps, "edges": edges}, inputs=inputs).id

    def address() -> Any:
        found = client.get(id)
        return found.status in ("waiting", "completed") and found.node_results.get("made")

    return Waiting(id, eventually(address, what="it waits"))


def result_of(client: SyncClient, waiting: Waiting) -> Any:
    return client.fetch(client.wait(waiting.id, timeout_s=30).final_output)


def page_of(process: NodeProcess, address: str) -> Answer:
    return send(process, address, None, **BROWSER)


def fetched(process: NodeProcess, address: str, method: str = "GET") -> tuple[int, bytes, dict[str, str]]:
    connection = HTTPConnection(urlsplit(process.address).netloc, timeout=30)
    try:
        connection.request(method, address.removeprefix(PUBLIC))
        answer = connection.getresponse()
        return answer.status, answer.read(), dict(answer.getheaders())
    finally:
        connection.close()


def form_of(parts: dict[str, str | bytes]) -> bytes:
    """Encode a multipart form, in which `bytes` values are files."""
    body = b""
    for name, value in parts.items():
        file = '; filename="scan.pdf"\r\nContent-Type: application/pdf' if isinstance(value, bytes) else ""
        body += f'--between\r\nContent-Disposition: form-data; name="{name}"{file}\r\n\r\n'.encode()
        body += (value if isinstance(value, bytes) else value.encode()) + b"\r\n"
    return body + b"--between--\r\n"


def test_a_link_scanner_decides_nothing_and_a_second_use_shows_who_decided(
    process: NodeProcess, client: SyncClient
) -> None:
    waiting = start_approval(client)
    for _ in range(10):
        page = page_of(process, waiting.address + "?choice=refund")
        assert (page.status, fetched(process, waiting.address, "HEAD")[0]) == (200, 200)
    assert "The lamp is cracked." in page.text
    assert not re.search(f"<script|finance|{waiting.id}", page.text)
    assert client.get(waiting.id).status == "waiting"

    first = send(process, waiting.address, b"choice=voucher&worth=80&comment=my+secret", **FORM, **BROWSER)
    assert (first.status, first.words) == (200, transcribed("Voucher"))
    result = result_of(client, waiting)
    assert (result["choice"], result["worth"], result["by"]) == ("voucher", 80, "link (ann@example.org)")
    second = send(process, waiting.address, b'{"choice": "refund"}', **JSON)
    said = json.loads(second.text)["detail"]
    assert (second.status, second.code, said) == (410, "gone", transcribed("ann@example.org", "Voucher"))
    later = page_of(process, waiting.address)
    assert (later.status, said in later.text) == (410, True)
    assert not re.search("cracked|my secret|<form", later.text)
    assert "link (ann@example.org)" in repr(client.history(waiting.id))

    def told() -> Any:
        records = process.request("GET", "/v1/audit?limit=100&tenant=acme")["records"]
        mine = {each["action"] for each in records if each["who"] == "link (ann@example.org)"}
        return mine == {"signalExecution", "sendByLink"}

    eventually(told, what="the audit log has both uses")


def test_the_page_names_the_user_who_decided_first(process: NodeProcess, client: SyncClient) -> None:
    waiting = start_approval(client, 'link("approval:boss")', approvers=None)
    assert "Refund 120?" in page_of(process, waiting.address).text
    client.approvals.decide(f"{waiting.id}/boss", "refund")
    name = result_of(client, waiting)["by"].removeprefix("local:")
    page = page_of(process, waiting.address)
    assert page.status == 410
    assert re.search(rf"\b{re.escape(name)}\b.*Refund", page.words)


@pytest.mark.parametrize(
    ("body", "headers", "fields"),
    [
        (b'{"choice": "voucher"}', JSON, ["worth"]),
        (b'{"choice": "cash", "worth": "80", "wroth": 1}', JSON, ["choice", "worth", "wroth"]),
        (b'{"choice": "refund", "scan": {"$payload": "%b"}}' % (b"0" * 64), JSON, ["scan"]),
        (b"[]", JSON, ["payload"]),
        (b"choice=voucher&worth=1e999&scan=x", FORM, ["worth", "scan"]),
        (b"", {}, ["choice"]),
        (form_of({"choice": "refund", "kept:f1": "00.00"}), MULTIPART, ["scan"]),
    ],
    ids=range(7),
)
def test_an_invalid_response_is_rejected_with_the_names_of_its_fields(
    process: NodeProcess, client: SyncClient, body: bytes, headers: dict[str, str], fields: list[str]
) -> None:
    waiting = start_approval(client)
    refused = send(process, waiting.address, body, **headers)
    assert (refused.status, refused.code) == (422, "decision_invalid")
    assert [problem["path"] for problem in json.loads(refused.text)["problems"]] == fields
    assert client.get(waiting.id).status == "waiting"


def test_a_malformed_or_truncated_form_is_rejected(process: NodeProcess, client: SyncClient) -> None:
    waiting = start_approval(client)
    whole = form_of({"choice": "refund", "scan": b"x" * 1000})
    wrong = [(b"nothing", MULTIPART), (whole[:-200], MULTIPART), (b"{", JSON), (b"[" * 100_000, JSON)]
    wrong += [(whole, {"Content-Type": "multipart/form-data"})]
    assert [send(process, waiting.address, body, **headers).status for body, headers in wrong] == [400] * 5
    assert client.get(waiting.id).status == "waiting"


def test_a_file_may_be_as_big_as_a_payload_and_is_kept_while_the_rest_is_corrected(
    process: NodeProcess, client: SyncClient
) -> None:
    waiting, other = start_approval(client), start_approval(client)
    too_big = form_of({"scan": bytes(PAYLOAD_BYTES_MAX + 1), "worth": "80", "choice": "voucher"})
    page = send(process, waiting.address, too_big, **MULTIPART, **BROWSER)
    assert (page.status, page.words, 'value="80"' in page.text) == (422, transcribed("64.0 MiB"), True)

    scan = os.urandom(9 * 1024 * 1024)
    page = send(
        process, waiting.address, form_of({"scan": scan, "choice": "voucher"}), **MULTIPART, **BROWSER
    )
    [(name, proof)] = re.findall(r'name="(kept:\w+)" value="([^"]+)" checked', page.text)
    again = form_of({name: proof, "worth": "80", "choice": "voucher"})
    assert send(process, other.address, again, **MULTIPART).status == 422
    assert send(process, waiting.address, again, **MULTIPART).status == 200
    file = result_of(client, waiting)["scan"]
    assert (file == scan, file.name, file.type) == (True, "scan.pdf", "application/pdf")


def test_a_link_limits_its_pending_files_and_still_accepts_a_decision(
    process: NodeProcess, client: SyncClient
) -> None:
    form = {f"scan{n}": {"type": "bytes"} for n in range(50)}
    waiting, other = start_approval(client, form=form), start_approval(client, form=form)
    unfinished = form_of(dict.fromkeys(form, b"x"))
    for _ in range(held_files_max // len(form)):
        assert "held_files_max" not in send(process, waiting.address, unfinished, **MULTIPART).text
    one_more = form_of({"choice": "refund", "scan0": b"x"})
    refused = send(process, waiting.address, one_more, **MULTIPART, **BROWSER)
    assert (refused.status, "held_files_max" in refused.text) == (422, True)
    assert send(process, other.address, one_more, **MULTIPART).status == 200
    assert send(process, waiting.address, form_of({"choice": "refund"}), **MULTIPART).status == 200


def test_user_text_is_escaped_and_user_files_are_not_served_as_pages(
    process: NodeProcess, client: SyncClient
) -> None:
    odd = '"><i>x</i>'
    files = [
        File(PNG + os.urandom(9 * 1024 * 1024), "text/html", odd),
        File(b"<html></html>", "text/html", "a\r\nb.html"),
        File(b"<svg xmlns='http://www.w3.org/2000/svg'/>", "image/svg+xml"),
    ]
    form = {odd: {"type": "string", "title": odd, "description": odd, "choices": [odd], "default": odd}}
    show = {odd: [{odd: odd}], "Files": "{{ inputs.files }}"}
    waiting = start_approval(
        client, inputs={"files": files}, title=odd, text=odd, show=show, form=form, choices=[odd]
    )
    page = page_of(process, waiting.address).text
    assert "<i>" not in page + send(process, waiting.address, b"<i>=1", **FORM, **BROWSER).text
    assert re.findall(r'<img src="([^"]+)"', page) == ["?file=1.0", "?file=1.2"]
    for place, kind in enumerate(("image/png", "application/octet-stream", "image/svg+xml")):
        status, content, headers = fetched(process, f"{waiting.address}?file=1.{place}")
        assert (status, content == files[place], headers["Content-Type"]) == (200, True, kind)
        assert headers["Content-Disposition"].startswith("attachment")
        assert headers["Content-Security-Policy"].startswith("sandbox")
    assert {fetched(process, f"{waiting.address}?file={at}")[0] for at in ("1.3", "2.0", "-1.0", "")} == {404}
    answer = send(process, waiting.address, json.dumps({"choice": odd}).encode(), **JSON, **BROWSER)
    assert (answer.status, "<i>" in answer.text + page_of(process, waiting.address).text) == (200, False)
    assert fetched(process, f"{waiting.address}?file=1.0")[0] == 410


def test_a_link_rejects_decisions_until_its_step_is_waiting(process: NodeProcess, client: SyncClient) -> None:
    waiting, never = (start_approval(client, 'link("boss")', wait_signal("first")) for _ in range(2))
    assert page_of(process, waiting.address).words == transcribed()
    early = send(process, waiting.address, b'{"choice": "refund"}', **JSON)
    assert (early.status, early.headers["Retry-After"]) == (503, "5")
    client.signal(waiting.id, "first")
    eventually(lambda: "Refund 120?" in page_of(process, waiting.address).text, what="it asks")
    assert send(process, waiting.address, b'{"choice": "refund"}', **JSON).status == 200
    assert result_of(client, waiting)["by"] == "link"
    client.cancel(never.id)
    assert page_of(process, never.address).status == 410


def test_a_link_expires_with_its_approval(process: NodeProcess, client: SyncClient) -> None:
    waiting = start_approval(client, timeout="50ms")
    client.wait(waiting.id, timeout_s=20)
    page = send(process, waiting.address, b"choice=refund", **FORM, **BROWSER)
    assert (page.status, page.words) == (410, transcribed())


def test_an_approval_without_the_link_option_shows_and_accepts_nothing(
    process: NodeProcess, client: SyncClient
) -> None:
    # Validation would refuse this link if its name were not computed.
    waiting = start_approval(
        client, "link(inputs.name)", inputs={"name": "approval:boss"}, link=None, approvers=None
    )
    page = page_of(process, waiting.address)
    assert (page.words, "Refund" in page.text) == (transcribed(), False)
    assert send(process, waiting.address, b'{"choice": "refund"}', **JSON).status == 403


def test_a_link_in_a_loop_decides_the_approval_of_its_own_item(
    process: NodeProcess, client: SyncClient
) -> None:
    steps = [
        {"id": "names", "type": "expression", "data": {"expression": '["ann", "bob"]'}},
        {"id": "each", "type": "for_each", "data": {"max_concurrency": 2}},
        made('link("boss", item)'),
        {"id": "boss", "type": "approval", "data": BOSS | {"title": "{{ item }}?", "text": "{{ input }}"}},
    ]
    edges = [{"source": a["id"], "target": b["id"]} for a, b in pairwise(steps)]
    edges[1]["sourceHandle"] = "item"
    id = client.start({"language": 2, "nodes": steps, "edges": edges}).id
    eventually(
        lambda: sum(each["code"] == "signal" for each in client.why(id)["reasons"]) == 2, what="both ask"
    )
    ann, bob = (str(client.approvals.details(f"{id}/boss@{item}").text) for item in range(2))
    assert "<title>bob?</title>" in page_of(process, bob).text
    assert [send(process, bob, b'{"choice": "refund"}', **JSON).status for _ in range(2)] == [200, 410]
    assert client.approvals.details(f"{id}/boss@0").status == "waiting"
    assert send(process, ann, b'{"choice": "refund"}', **JSON).status == 200
    results = client.wait(id, timeout_s=20).node_results["each"]["results"]
    assert [each["by"] for each in results] == ["link (ann)", "link (bob)"]


def test_a_reminder_can_include_the_link_of_its_approval(process: NodeProcess, client: SyncClient) -> None:
    message = "{{ replace(link('boss'), 'links', 'LINKS') }}"  # An error would mask the link itself.
    mail = {"id": "mail", "type": "fail", "data": {"code": "no_mail", "message": message}}
    boss = {"id": "boss", "type": "approval", "data": BOSS | {"remind": "1s"}}
    edges = [{"source": "boss", "sourceHandle": "remind", "target": "mail"}]
    id = client.start({"language": 2, "nodes": [boss, mail], "edges": edges}).id
    found = eventually(
        lambda: re.search(rf"{PUBLIC}[\w/.-]+[0-9a-f]{{32}}", repr(client.history(id))), what="it reminds"
    )
    assert send(process, found[0].replace("LINKS", "links"), b'{"choice": "refund"}', **JSON).status == 200
    assert client.wait(id, timeout_s=20).status == "completed"


def test_a_retried_approval_accepts_the_same_decision_again(process: NodeProcess, client: SyncClient) -> None:
    fails = {"id": "fails", "type": "expression", "data": {"expression": "input.missing.field + 1"}}
    steps = [made('link("boss")'), {"id": "boss", "type": "approval", "data": BOSS}, fails]
    edges = [{"source": a["id"], "target": b["id"]} for a, b in (steps[:2], steps[1:])]
    edges[1]["sourceHandle"] = "refund"
    id = client.start({"language": 2, "nodes": steps, "edges": edges}).id
    address = eventually(lambda: client.get(id).node_results.get("made"), what="it has a link")

    def asks() -> bool:
        return "The lamp is cracked." in page_of(process, address).text

    eventually(asks, what="it asks")
    assert send(process, address, b'{"choice": "refund"}', **JSON).status == 200
    assert client.wait(id, timeout_s=20).status == "failed", "the step that reads the answer fails"
    client.retry(id)
    eventually(asks, what="it asks again")
    assert send(process, address, b'{"choice": "refund"}', **JSON).status == 200
    assert not asks()


def test_the_link_of_a_skipped_item_expires_while_other_items_are_pending(
    process: NodeProcess, client: SyncClient
) -> None:
    steps = [
        {"id": "each", "type": "for_each", "data": {"items": [0, 1, 2], "max_concurrency": 1}},
        made('link("boss")'),
        {"id": "first", "type": "approval", "data": {"text": "{{ input }}"}},
        {"id": "boss", "type": "approval", "data": BOSS},
    ]
    ways = zip(pairwise(steps), ("item", None, "approved"), strict=True)
    edges = [{"source": a["id"], "target": b["id"], "sourceHandle": port} for (a, b), port in ways]
    id = client.start({"language": 2, "nodes": steps, "edges": edges}).id

    def address(item: int) -> str:
        def waits() -> bool:
            return any(each.details_id == f"{id}/first@{item}" for each in client.approvals.list()[1])

        eventually(waits, what="the item has its link")
        return str(client.approvals.details(f"{id}/first@{item}").text)

    passed_over = address(0)
    client.approvals.decide(f"{id}/first@0", "rejected")
    assert page_of(process, address(1)).words == transcribed()
    assert page_of(process, passed_over).status == 410


def test_a_link_expires_when_its_step_is_skipped(process: NodeProcess, client: SyncClient) -> None:
    waiting = start_approval(client, form=None, choices=None, approvers=None)
    eventually(lambda: "cracked" in page_of(process, waiting.address).text, what="it asks")
    client.skip(waiting.id, "boss")
    page = page_of(process, waiting.address)
    assert (page.status, page.words) == (410, transcribed())
