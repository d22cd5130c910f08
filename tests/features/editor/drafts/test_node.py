"""Tests `/v1/drafts` and `if_version` on a real node with payload encryption."""

from __future__ import annotations

import json
import os
import zlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from node.identity.master_keys import new_key_text
from tests.support.nodes.embedded_node import run_cli
from tests.support.nodes.node_process import NodeProcess, node
from tests.transcripts import transcribed

pytestmark = [pytest.mark.shard("node"), pytest.mark.smoke, pytest.mark.timeout(120)]

NEW = {"workflow": {"name": "Refunds", "nodes": [{"id": "a"}, 7]}}


@pytest.fixture(scope="module")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    folder = tmp_path_factory.mktemp("drafts")
    (folder / "key").write_text(new_key_text(os.urandom(32)))
    options = ("--slots", "1", "--encrypt-payloads", "--master-key-file", str(folder / "key"))
    with node(folder / "n", *options) as running:
        yield running


class Person:
    """An API user with a new token."""

    def __init__(self, served: NodeProcess, name: str, tenant: str, role: str = "author") -> None:
        self._served = served
        made = served.request("POST", "/v1/access/tokens", {"name": name, "role": role, "tenant": tenant})
        self.id, self._token = made["id"], made["text"]

    def ask(self, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        try:
            answer = urlopen(Request(self._served.address + path, data, headers, method=method), timeout=30)
        except HTTPError as error:
            answer = error
        with answer:
            return answer.status, json.loads(answer.read() or b"null")

    def drafts(self, query: str = "") -> list[str]:
        return [draft["id"] for draft in self.ask("GET", f"/v1/drafts{query}")[1]["drafts"]]


def saved(value: int, **more: Any) -> dict[str, Any]:
    nodes = [{"id": "n", "type": "number", "data": {"value": value}}]
    return {"id": "pay", "workflow": {"language": 2, "nodes": nodes, "edges": []}, **more}


def test_a_draft_belongs_to_its_author_across_logins_until_it_is_discarded(served: NodeProcess) -> None:
    ann, bob = Person(served, "ann", "own"), Person(served, "bob", "own")
    status, kept = ann.ask("PUT", "/v1/drafts/d1", {**NEW, "history": {"past": [1]}})
    assert (status, kept["by"], kept["name"], kept["steps_total"]) == (200, "token:ann", "Refunds", 2)
    again = Person(served, "ann", "own")
    assert again.ask("GET", "/v1/drafts/d1") == (200, {**kept, **NEW, "history": {"past": [1]}})
    for other in (bob, Person(served, "ann", "elsewhere")):
        assert other.drafts() == []
        assert other.ask("GET", "/v1/drafts/d1")[0] == other.ask("DELETE", "/v1/drafts/d1")[0] == 404
    assert Person(served, "ann", "own", "operator").ask("GET", "/v1/drafts/d1")[0] == 403
    assert again.ask("DELETE", "/v1/drafts/d1?revisions=other")[0] == 409
    assert again.ask("DELETE", f"/v1/drafts/d1?revisions=other,{kept['revision']}") == (204, None)
    assert ann.ask("GET", "/v1/drafts")[1] == {"drafts": [], "discarded": ["d1"]}


def test_others_see_a_draft_of_a_workflow_without_its_values_and_rules_hide_it(served: NodeProcess) -> None:
    ann, bob = Person(served, "ann", "team"), Person(served, "bob", "team")
    drawn = {"nodes": [], "_samples": {"inputs": {"iban": "DE02"}}}
    ann.ask("PUT", "/v1/drafts/d", {"workflow": drawn, "workflow_id": "pay", "version": 1, "history": [1]})
    assert (bob.drafts(), bob.drafts("?workflow=pay"), bob.drafts("?workflow=x")) == ([], ["d"], [])
    _, seen = bob.ask("GET", "/v1/drafts/d")
    assert (seen["by"], seen["mine"], seen["workflow"], seen["history"]) == (
        "token:ann",
        False,
        {"nodes": []},
        None,
    )
    rule = f'forbid (principal == Token::"{bob.id}", action, resource == Workflow::"pay");'
    assert Person(served, "root", "team", "admin").ask("PUT", "/v1/access/rules", {"text": rule})[0] == 200
    assert bob.ask("GET", "/v1/drafts/d")[0] == bob.ask("GET", "/v1/drafts?workflow=pay")[0] == 404
    assert bob.ask("PUT", "/v1/drafts/e", {**NEW, "workflow_id": "pay", "version": 1})[0] == 404
    assert bob.ask("PUT", "/v1/drafts/e", NEW)[0] == 200


def test_a_save_waits_for_approval_but_a_draft_or_a_stale_save_does_not(served: NodeProcess) -> None:
    ann, admin = Person(served, "ann", "held"), Person(served, "root", "held", "admin")
    admin.ask("POST", "/v1/workflows", saved(1))
    rule = (
        '@id("door") @agree("1 of role:admin") forbid (principal, action == Action::"workflows:write", resource)'
        ' unless { principal in Role::"admin" };'
    )
    assert admin.ask("PUT", "/v1/access/rules", {"text": rule})[0] == 200
    assert ann.ask("PUT", "/v1/drafts/d", {**NEW, "workflow_id": "pay", "version": 1})[0] == 200
    assert ann.ask("PUT", "/v1/drafts/new", NEW)[0] == 200
    assert ann.drafts() == ["new", "d"]
    assert ann.ask("DELETE", "/v1/drafts/new")[0] == 204
    status, waits = ann.ask("POST", "/v1/workflows", saved(2, if_version=1))
    assert status == 202
    assert admin.ask("POST", f"/v1/decisions/{waits['request']}/agree")[1]["status"] == "done"
    assert ann.ask("POST", "/v1/workflows", saved(3, if_version=1))[0] == 409
    assert ann.ask("POST", "/v1/workflows", saved(3, if_version=2, if_hash="0" * 64))[0] == 409
    assert "Draft" not in json.dumps(admin.ask("GET", "/v1/audit")[1]["records"])


def test_only_one_of_concurrent_saves_from_the_same_version_succeeds(served: NodeProcess) -> None:
    ann = Person(served, "ann", "race")
    assert ann.ask("POST", "/v1/workflows", saved(0, if_version=0))[0] == 201
    with ThreadPoolExecutor(6) as pool:
        answers = list(
            pool.map(lambda n: ann.ask("POST", "/v1/workflows", saved(n, if_version=1)), range(1, 7))
        )
    assert sorted(status for status, _ in answers) == [201, *[409] * 5]
    assert [answer["detail"] for status, answer in answers if status == 409] == [transcribed(2)] * 5
    assert ann.ask("POST", "/v1/workflows", saved(9))[1]["version"] == 3


def test_if_hash_rejects_a_save_after_a_layout_change_within_the_same_version(
    served: NodeProcess,
) -> None:
    ann = Person(served, "ann", "remade")
    seen = ann.ask("POST", "/v1/workflows", saved(1))[1]["hash"]
    moved = saved(1)
    moved["workflow"]["nodes"][0]["position"] = {"x": 1, "y": 2}
    other = ann.ask("POST", "/v1/workflows", moved)[1]["hash"]
    for named in {"if_version": 1}, {}:
        status, refusal = ann.ask("POST", "/v1/workflows", saved(3, if_hash=seen, **named))
        assert (status, other[:16] in refusal["detail"]) == (409, True)
    assert ann.ask("POST", "/v1/workflows", saved(3, if_hash="ABC"))[0] == 400
    for status in 201, 200:  # Repeating the save succeeds.
        assert ann.ask("POST", "/v1/workflows", saved(3, if_version=1, if_hash=other))[0] == status


@pytest.mark.parametrize(
    ("id", "body", "status"),
    [
        ("a%20b", NEW, 400),
        ("a", {"workflow": []}, 400),
        ("a", {**NEW, "workflow_id": "pay"}, 400),
        ("a", {**NEW, "revision": "r,1"}, 400),
        ("a", b'{"workflow": {"x": "\xff"}}', 400),
        ("a", {"workflow": {"x": "x" * 600_000}, "history": "x" * 600_000}, 413),
    ],
    ids=range(6),
)
def test_an_invalid_draft_is_rejected(served: NodeProcess, id: str, body: Any, status: int) -> None:
    ann = Person(served, "ann", "bad")
    assert ann.ask("PUT", f"/v1/drafts/{id}", body)[0] == status
    assert ann.drafts() == []


def test_a_large_draft_is_encrypted_on_disk_and_survives_a_crash(served: NodeProcess) -> None:
    drawn = {"nodes": [], "_samples": {"inputs": {"scan": os.urandom(520_000).hex()}}}
    served.request("PUT", "/v1/drafts/big", {"workflow": drawn})
    served.kill()
    stored = b"".join(file.read_bytes() for file in served.data_dir.rglob("*") if file.is_file())
    assert zlib.compress(json.dumps(drawn).encode())[1000:1040] not in stored
    served.start()
    listed = run_cli("workflows", "drafts", "list", node=served).stdout.splitlines()
    assert [line.split("\t")[1] for line in listed if line.startswith("big\t")] == [transcribed()]
    assert json.loads(run_cli("workflows", "drafts", "show", "big", node=served).stdout) == drawn
    assert json.loads(run_cli("workflows", "drafts", "delete", "big", "--json", node=served).stdout) == {
        "deleted": "big"
    }
    assert served.request("GET", "/v1/drafts")["drafts"] == []
