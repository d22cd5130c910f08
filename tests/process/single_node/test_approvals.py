"""Tests who may decide an approval. The API, client and CLI call a follower of a cluster with encrypted payloads."""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple
from urllib.error import HTTPError
from urllib.request import Request

import pytest

from node.identity.master_keys import new_key_text
from tests.support.http_requests import urlopen
from tests.support.nodes.cluster_process import Cluster, running_cluster
from tests.support.nodes.node_process import NodeProcess, run_cli
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.api.access.control import ApiToken
from thaiyyal.client import ApiError, SyncClient

pytestmark = pytest.mark.timeout(300)

NAME = "approval:boss"
DEPUTY = "nobody-61077"
EXPENSE: dict[str, Any] = {
    "language": 2,
    "nodes": [
        {
            "id": "boss",
            "type": "approval",
            "data": {"approvers": ["{{ inputs.boss }}", "{{ inputs.deputy }}"]},
        },
        {"id": "paid", "type": "expression", "data": {"expression": "'paid, approved by ' + input.by"}},
        {"id": "refused", "type": "fail", "data": {"message": "refused"}},
    ],
    "edges": [
        {"source": "boss", "sourceHandle": "approved", "target": "paid"},
        {"source": "boss", "sourceHandle": "rejected", "target": "refused"},
    ],
}


class SignalResponse(NamedTuple):
    """The HTTP status of a signal request, with the error code or the outcome of the signal."""

    status: int
    told: Any


SignalSender = Callable[[NodeProcess, str, str, Any], SignalResponse]


def by_api(node: NodeProcess, token: str, id: str, payload: Any) -> SignalResponse:
    request = Request(
        f"{node.address}/v1/executions/{id}/signals/{NAME}",
        data=json.dumps({"payload": payload}).encode(),
        headers={"Authorization": f"Bearer {token}", "Content-Type": "application/json"},
    )
    try:
        with urlopen(request, timeout=30) as answer:
            return SignalResponse(answer.status, json.loads(answer.read())["signal"])
    except HTTPError as error:
        return SignalResponse(error.code, json.loads(error.read())["code"])


def by_client(node: NodeProcess, token: str, id: str, payload: Any) -> SignalResponse:
    with SyncClient(node.address, token=token) as client:
        try:
            return SignalResponse(202, client.signal(id, NAME, payload).raw["signal"])
        except ApiError as error:
            return SignalResponse(error.status, error.code)


def by_command(node: NodeProcess, token: str, id: str, payload: Any) -> SignalResponse:
    os.environ["THAIYYAL_API_TOKEN"] = token
    try:
        done = run_cli(
            "executions", "signal", id, NAME, "--payload", json.dumps(payload), "--json", node=node
        )
    finally:
        del os.environ["THAIYYAL_API_TOKEN"]
    if done.returncode == 0:
        return SignalResponse(202, json.loads(done.stdout)["signal"])
    # The command prints no error code, so find it by repeating the refused call and comparing the messages.
    with SyncClient(node.address, token=token) as client, pytest.raises(ApiError) as refused:
        client.signal(id, NAME, payload)
    assert refused.value.detail in " ".join(done.stderr.split())
    return SignalResponse(refused.value.status, refused.value.code)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    key = tmp_path_factory.mktemp("keys") / "master.key"
    key.write_text(new_key_text(os.urandom(32)))
    options = ("--slots", "1", "--encrypt-payloads", "--master-key-file", str(key))
    with running_cluster(tmp_path_factory.mktemp("approvals"), options=options) as formed:
        yield formed


@pytest.fixture(scope="module")
def tokens(cluster: Cluster) -> dict[str, ApiToken]:
    """Return tokens for two operators, of whom only one is the approver."""
    with cluster.client() as client:
        return {name: client.access.create_token(name, role="operator") for name in ("ann", "mallory")}


def follower(cluster: Cluster) -> NodeProcess:
    leader = cluster.leader()
    return next(node for node in cluster.alive() if node is not leader)


def waiting(client: SyncClient, workflow: Any = EXPENSE, **inputs: Any) -> str:
    """Start an execution, and return its ID once it is waiting for approval."""
    id = client.start(workflow, inputs={"boss": "ann", "deputy": DEPUTY, **inputs}).id
    eventually(lambda: reason(client, id), what="it waits")
    return id


def reason(client: SyncClient, id: str) -> dict[str, Any] | None:
    """Return the details of the signal that the execution is waiting for, or `None`."""
    return next((each for each in client.why(id)["reasons"] if each["code"] == "signal"), None)


@pytest.mark.parametrize("way", [by_api, by_client, by_command])
def test_nobody_approves_under_another_login(
    cluster: Cluster, tokens: dict[str, ApiToken], way: SignalSender
) -> None:
    node = follower(cluster)
    ann, mallory = (str(tokens[name].text) for name in ("ann", "mallory"))
    with cluster.client() as client:
        id = waiting(client)
        before = client.history(id)
        for payload in ({"approved": True}, {"approved": True, "by": "ann"}):
            assert way(node, mallory, id, payload) == (403, "not_an_approver")
        for payload in (None, True, {"approve": True}, {"approved": "yes"}):
            assert way(node, ann, id, payload) == (422, "decision_invalid")
        assert client.history(id) == before, "none of that has changed anything"
        told = reason(client, id)
        assert told is not None
        assert told["detail"] == {"signal": NAME, "approvers": ["ann", DEPUTY]}
        assert (
            told["to_change"]
            == f"""thaiyyal-node executions signal {id} {NAME} --payload '{{"approved": true}}'"""
        )
        assert way(node, ann, id, {"approved": True, "by": "the king"}) == (202, {"taken": True, "waits": []})
        ended = client.wait(id, timeout_s=30)
        login = f"token:{tokens['ann'].id} (ann)"
        assert ended.final_output == f"paid, approved by {login}"
        result = ended.node_results["boss"]
        assert (result["by"], result["claimed_by"]) == (login, "the king")


def test_a_decision_counts_once_across_a_failover(cluster: Cluster, tokens: dict[str, ApiToken]) -> None:
    twice = {
        "language": 2,
        "nodes": [
            {"id": "boss", "type": "approval", "data": {"approvers": ["ann"]}},
            {"id": "board", "type": "approval", "data": {"approvers": ["ann"], "name": NAME}},
        ],
        "edges": [{"source": "boss", "sourceHandle": "approved", "target": "board"}],
    }
    with cluster.client() as client:
        id = waiting(client, twice)
        addresses = [node.address for node in cluster.nodes.values()]
        with SyncClient(addresses, token=tokens["ann"].text) as ann:
            ann.signal(id, NAME, {"approved": True}, key="once")
            eventually(lambda: client.get(id).steps_done == 1, what="one has decided")
            eventually(lambda: reason(client, id), what="the other one waits")
            leader = cluster.leader()
            leader.kill()
            assert ann.signal(id, NAME, {"approved": True}, key="once").status == "waiting"
            assert reason(client, id) is not None
            ann.signal(id, NAME, {"approved": True}, step="board", key="another")
            assert client.wait(id, timeout_s=30).status == "completed"
            assert ann.signal(id, NAME, {"approved": True}, step="board", key="another").status == "completed"
        leader.start()


def test_partial_approvals_survive_a_failover(cluster: Cluster, tokens: dict[str, ApiToken]) -> None:
    asks = {"language": 2, "nodes": [{"id": "boss", "type": "approval", "data": {"needed": 2}}]}
    logins = {name: f"token:{token.id} ({name})" for name, token in tokens.items()}
    addresses = [node.address for node in cluster.nodes.values()]
    with (
        SyncClient(addresses, token=tokens["ann"].text) as ann,
        SyncClient(addresses, token=tokens["mallory"].text) as mallory,
    ):
        with cluster.client() as client:
            id = waiting(client, asks)
        ann.signal(id, NAME, {"approved": True, "comment": DEPUTY})
        leader = cluster.leader()
        leader.kill()
        told = reason(mallory, id)
        assert told is not None
        assert (told["detail"]["agreed"], told["detail"]["missing"]) == ([logins["ann"]], 1)
        with pytest.raises(ApiError, check=transcribed()) as refused:
            ann.signal(id, NAME, {"approved": True})
        assert (refused.value.status, refused.value.code) == (409, "conflict")
        mallory.signal(id, NAME, {"approved": True})
        result = mallory.wait(id, timeout_s=30).node_results["boss"]
        assert [(one["by"], one["comment"]) for one in result["decisions"]] == [
            (logins["ann"], DEPUTY),
            (logins["mallory"], None),
        ]
        leader.start()


def test_an_approval_sends_reminders_and_accepts_a_file_across_a_failover(
    cluster: Cluster, tokens: dict[str, ApiToken]
) -> None:
    """All displayed values and comments contain `DEPUTY`, which the next test searches for on disk."""
    question = {
        "title": "Pay {{ inputs.deputy }}?",
        "show": {"Who": "{{ inputs.deputy }}", "Scan": "{{ inputs.scan }}"},
        "form": {"receipt": {"type": "bytes", "required": True}, "notes": {"format": "lines"}},
        "approvers": ["ann"],
        "remind": "1s",
        "escalate": {"after": 0.1, "to": ["{{ inputs.deputy }}"]},
    }
    told = {"cache_op": "set", "cache_key": "{{ input.kind }}"}
    asks = {
        "language": 2,
        "nodes": [
            {"id": "boss", "type": "approval", "data": question},
            {"id": "tell", "type": "cache", "data": told},
            {"id": "small", "type": "expression", "data": {"expression": "input.receipt != null"}},
            {"id": "heard", "type": "cache", "data": {"cache_op": "get", "cache_key": "reminded"}},
        ],
        "edges": [
            {"source": "boss", "sourceHandle": "remind", "target": "tell"},
            {"source": "boss", "sourceHandle": "approved", "target": "small"},
            {"source": "small", "target": "heard"},
        ],
    }
    scan, notes = DEPUTY.encode() * 800_000, DEPUTY * 5000
    with cluster.client() as client:
        gus = client.access.create_token("gus", role="guest")
    rule = f'permit (principal == Token::"{gus.id}", action == Action::"executions:operate", resource);'
    ann, guest = str(tokens["ann"].text), str(gus.text)

    def ask(token: str | None, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        is_file = isinstance(body, bytes)
        data = body if is_file or body is None else json.dumps(body).encode()
        headers = {"Content-Type": "image/png" if is_file else "application/json"}
        headers |= {"Authorization": f"Bearer {token}"} if token else {}
        try:
            with urlopen(
                Request(follower(cluster).address + path, data, headers, method=method), timeout=30
            ) as got:
                return got.status, got.read() if "format=bytes" in path else json.loads(got.read())
        except HTTPError as error:
            with error:
                return error.code, json.loads(error.read())

    assert ask(None, "PUT", "/v1/access/rules", {"text": rule})[0] == 200
    file = {"$payload": ask(ann, "PUT", "/v1/payloads", scan)[1]["payload"]}
    with cluster.client() as client:
        id = waiting(client, asks, scan=file)
    at = f"/v1/executions/{id}/questions/boss"
    assert ask(guest, "GET", at)[0] == 404
    assert ask(ann, "POST", f"{at}/hand-on", {"to": "gus", "text": DEPUTY})[0] == 200
    assert ask(guest, "POST", f"{at}/ask-back", {"text": f"Who is {DEPUTY}?"})[0] == 200
    assert ask(None, "POST", f"{at}/reply", {"text": DEPUTY})[1]["may_reply"] is False

    def reminders() -> int:
        return sum(one["kind"] == "reminded" for one in ask(guest, "GET", at)[1]["talk"])

    leader = cluster.leader()
    leader.kill()
    eventually(lambda: ask(guest, "GET", at)[0] == 200, what="another one leads")
    before = reminders()
    eventually(lambda: reminders() > before + 1, what="the new leader reminds")
    seen = ask(guest, "GET", at)[1]
    assert (seen["title"], seen["approvers"]) == (f"Pay {DEPUTY}?", ["ann", DEPUTY, "gus"])
    assert [one["text"] for one in seen["talk"] if one["by"]] == [DEPUTY, f"Who is {DEPUTY}?", DEPUTY]
    assert [one["title"] for one in ask(guest, "GET", "/v1/decisions")[1]["approvals"] if one["title"]] == [
        seen["title"]
    ]
    name = seen["show"][1]["value"]["$payload"]
    assert ask(guest, "GET", f"{at}/payloads/{name}?format=bytes") == (200, scan)
    assert ask(guest, "GET", f"{at}/payloads/{file['$payload']}")[0] == 404
    assert ask(guest, "GET", f"/v1/executions/{id}")[0] in (403, 404)

    signal = f"/v1/executions/{id}/signals/{NAME}"
    status, problem = ask(guest, "POST", signal, {"payload": {"approved": True, "receipt": notes}})
    assert (status, [one["path"] for one in problem["problems"]]) == (422, ["receipt"])
    answer = {"approved": True, "receipt": file, "notes": notes}
    assert ask(guest, "POST", signal, {"payload": answer, "step": "boss"})[0] == 202
    leader.start()
    with cluster.client() as client:
        ended = client.wait(id, timeout_s=60)
    assert ended.status == "completed", ended.error
    heard = ended.node_results["heard"]["value"]
    assert (heard["title"], heard["to"]) == (seen["title"], seen["approvers"])
    (decision,) = ask(guest, "GET", at)[1]["decisions"]
    assert (decision["answer"]["notes"], decision["answer"]["receipt"]["$payload"]) == (
        notes,
        file["$payload"],
    )
    done = {one["action"] for one in ask(None, "GET", "/v1/audit?limit=500")[1]["records"]}
    assert {"handOnQuestion", "askBack", "replyToQuestion"} <= done


def test_computed_approvers_and_comments_are_not_stored_in_plaintext(cluster: Cluster) -> None:
    with cluster.client() as client:
        waiting(client)
    for node in cluster.alive():  # Stopping flushes the state that lags the log.
        node.stop()
    holding = [
        path for path in cluster.directory.rglob("*") if path.is_file() and file_contains(path, DEPUTY)
    ]
    assert holding == []


def file_contains(path: Path, text: str) -> bool:
    return text.encode() in path.read_bytes()
