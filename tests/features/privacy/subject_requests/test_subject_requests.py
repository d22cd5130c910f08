"""Tests `privacy find`, `export`, `reads` and `check` on a real node that also encrypts unclassified values."""

from __future__ import annotations

import json
import os
import threading
import zipfile
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest
from jsonschema import Draft202012Validator, FormatChecker

from cli.main import main
from node.identity.master_keys import new_key_text
from tests.process.privacy.test_encryption import edge, step
from tests.support.nodes.node_process import NodeProcess, node
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal import File, SyncClient
from thaiyyal.client import ApiError, ApprovalRequired

pytestmark = [pytest.mark.shard("privacy"), pytest.mark.smoke]

ANN, BOB = "ann@example.org", "bob@example.org"
IBAN = "DE89370400440532013000"
SCAN = os.urandom(50_000)
EMAIL = {"email": {"type": "string", "class": "personal"}}
OF_EMAIL = {"subject": ["inputs.email"], "inputs": EMAIL}
WORKFLOWS: dict[str, dict[str, Any]] = {
    "refund": {
        "subject": ["inputs.email"],
        "inputs": EMAIL
        | {
            "iban": {"type": "string", "class": "payment"},
            "scan": {"type": "bytes", "class": "personal"},
            "rows": {"type": "array", "class": "personal"},
            "note": {"type": "string"},
        },
        "nodes": [step("mail", "prints", to="{{ inputs.email }}")],
    },
    "claim": OF_EMAIL
    | {
        "nodes": [
            step("boss", "approval", title="Pay {{ inputs.email }}?", show={"Who": "{{ inputs.email }}"}),
            step(
                "pay",
                "always_fails",
                {"on_exhausted": "dead_letter", "retry": {"max_attempts": 1}},
                message="no {{ inputs.email }}",
            ),
            step("later", "wait_signal", name="paid"),
        ],
        "edges": [edge("pay", "later")],
    },
    "letters": {
        "subject": ["inputs.sender"],
        "inputs": {"people": {"type": "array", "class": "personal"}, "sender": {"type": "string"}},
        "nodes": [
            step("each", "for_each", items="{{ inputs.people }}", subject="item.email"),
            step("mail", "prints", to="{{ item.name }}"),
        ],
        "edges": [edge("each", "mail", "item")],
    },
    "big": {
        "subject": ["inputs.email"],
        "inputs": EMAIL | {"text": {"type": "string"}},
        "nodes": [step("one", "expression", expression="1")],
    },
    "notes": {"nodes": [step("note", "expression", expression="inputs.text")]},
}
PEOPLE = [{"email": ANN, "name": "Ann Ash"}, {"email": BOB, "name": "Bob Birch"}]

Command = Callable[..., tuple[int, str, str]]


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    folder = tmp_path_factory.mktemp("people")
    (folder / "key").write_text(new_key_text(os.urandom(32)))
    loads = (
        "--load",
        "tests.process.language_v2_steps",
        "--load",
        "tests.features.privacy.subject_requests.steps",
    )
    small = ("--load", "tests.features.privacy.subject_requests.small_bounds")
    encryption = ("--encrypt-payloads", "--master-key-file", str(folder / "key"))
    with node(
        folder / "n", "--slots", "1", "--allow-http", "--allow-localhost", *loads, *small, *encryption
    ) as process:
        yield process


@pytest.fixture(scope="module")
def client(running: NodeProcess) -> Iterator[SyncClient]:
    with running.client() as client:
        for name, workflow in WORKFLOWS.items():
            client.register_workflow({"language": 2, "edges": [], **workflow}, workflow_id=name)
        for text in (f"call {ANN.upper()}", f"{IBAN} {'. ' * 40_000}{ANN}", f"jo{ANN}"):
            client.run(workflow_id="notes", inputs={"text": text}, tags={"for": text[:30]})
        client.kv.put("last", {"to": ANN})
        yield client


@pytest.fixture(scope="module")
def ids(client: SyncClient) -> dict[str, str]:
    """The IDs of Ann's executions, by workflow."""
    scan = File(SCAN, name="../scan.html", type="text/html")
    rows = [{"n": n, "text": "x" * 50} for n in range(1000)]
    inputs = {"email": ANN, "iban": IBAN, "scan": scan, "rows": rows, "note": "<script>alert(1)</script>"}
    found = {
        "refund": client.run(workflow_id="refund", inputs=inputs).id,
        "claim": client.start(workflow_id="claim", inputs={"email": ANN}).id,
        "letters": client.run(workflow_id="letters", inputs={"people": PEOPLE, "sender": "shop"}).id,
    }
    client.run(workflow_id="refund", inputs={"email": BOB})
    client.signal(found["claim"], "paid", {"sum": 40})
    eventually(lambda: len(client.logs(found["letters"])) == 2, what="the lines have come")
    eventually(
        lambda: client.subject_requests.find(ANN)["totals"]["dead_letters"], what="the claim is a dead letter"
    )
    return found


@pytest.fixture
def command(running: NodeProcess, client: SyncClient, capsys: pytest.CaptureFixture[str]) -> Command:
    def run(*arguments: object) -> tuple[int, str, str]:
        with pytest.raises(SystemExit) as ended:
            main([*map(str, arguments), "--node", running.address])
        return int(ended.value.code or 0), *capsys.readouterr()

    return run


@pytest.fixture
def clerk(running: NodeProcess, client: SyncClient) -> Iterator[Callable[[str], SyncClient]]:
    """Yield a function that applies a policy, given without its ID and condition, and returns the restricted admin."""
    with SyncClient(running.address, token=client.access.create_token("clerk", role="admin").text) as other:

        def under(rule: str) -> SyncClient:
            client.access.put_rules(f'@id("clerk") {rule} when {{ principal is Token }};')
            return other

        yield under
    with SyncClient(running.address, token=client.access.recover().text) as unbound:  # needs no approval
        unbound.access.put_rules("", remove_all=True)


def unpacked(path: Path) -> tuple[Any, dict[str, bytes]]:
    """Return an archive's data.json, validated against the included schema, and all its files."""
    with zipfile.ZipFile(path) as archive:
        files = {name: archive.read(name) for name in archive.namelist()}
    schema, data = json.loads(files["schema.json"]), json.loads(files["data.json"])
    Draft202012Validator.check_schema(schema)
    Draft202012Validator(schema, format_checker=FormatChecker()).validate(data)
    return data, files


def values_of(data: Any, id: str) -> dict[tuple[str, str], Any]:
    [entry] = [each for each in data["entries"] if each["id"] == id]
    return {(each["place"], each["name"]): each["value"] for each in entry["values"]}


def test_find_reports_the_classified_data_of_a_subject(command: Command, ids: dict[str, str]) -> None:
    assert command("privacy", "find", " Ann@Example.org")[1] == transcribed(
        3, "refund", "claim", "letters", "payment", "personal"
    )
    assert command("privacy", "find", "nobody")[1] == transcribed()
    assert command("privacy", "find", " ")[2] == transcribed()


def test_pages_of_any_size_give_the_same(client: SyncClient, ids: dict[str, str]) -> None:
    whole, page = client.subject_requests.find(ANN), client.subject_requests.find(ANN, limit=1)
    assert page["totals"] == whole["totals"]
    items = page["items"]
    assert len(items) == 1
    while page["cursor"]:
        page = client.subject_requests.find(ANN, limit=1, cursor=page["cursor"])
        items += page["items"]
    assert items == whole["items"]


def test_a_search_reports_only_unclassified_locations(command: Command, ids: dict[str, str]) -> None:
    assert command("privacy", "find", ANN, "--search")[1] == transcribed(
        "last", "notes", '"text"', '"note"', '"for"'
    )


def test_a_check_reports_what_to_classify_and_shows_no_value(command: Command, ids: dict[str, str]) -> None:
    status, out, _ = command("privacy", "scan")
    assert status == 1
    assert out == transcribed("IBAN", "notes", '"text"', '"class": "payment"', "last")
    assert [each for each in (ANN, IBAN, "refund") if each in command("privacy", "scan", "--json")[1]] == []
    assert command("privacy", "scan", "refund")[:2] == (0, "")
    assert command("privacy", "scan", "refnud")[2] == transcribed()


def test_an_export_fits_its_schema_and_has_all_that_find_counts(
    client: SyncClient, ids: dict[str, str], tmp_path: Path
) -> None:
    client.subject_requests.export(ANN, tmp_path / "a.zip")
    (data, files), found = unpacked(tmp_path / "a.zip"), client.subject_requests.find(ANN)
    assert data["totals"] == found["totals"]
    assert [{name: each[name] for name in found["items"][0]} for each in data["entries"]] == found["items"]
    refund, claim = values_of(data, ids["refund"]), values_of(data, ids["claim"])
    assert (refund["input", "iban"], refund["result", "mail"]) == (IBAN, f"sent to {ANN}")
    assert refund["log", "mail"] == f"writing to {ANN}"
    assert files[refund["input", "scan"]["$file"]] == SCAN
    assert refund["input", "scan"]["$file"].endswith("-.._scan.html.bin")
    assert [row["n"] for row in json.loads(files[refund["input", "rows"]["$file"]])] == list(range(1000))
    assert claim["question", "boss"].items() >= {"title": f"Pay {ANN}?", "shows": {"Who": ANN}}.items()
    assert claim["signal", "paid"] == {"sum": 40}
    assert f"no {ANN}" in claim["dead_letter", "dl-1"]["message"]
    assert f"no {ANN}" in claim["error", "pay"]["message"]
    assert b"&lt;script&gt;" in files["index.html"]
    assert b"<script" not in files["index.html"]
    assert b'href="page-2.html"' in files["index.html"]
    assert b"Ann Ash" in files["page-2.html"]
    assert (tmp_path / "a.zip").stat().st_mode & 0o077 == 0


def test_an_export_includes_only_the_subjects_own_items_of_a_batch(
    command: Command, ids: dict[str, str], tmp_path: Path
) -> None:
    out = tmp_path / "a.zip"
    assert "--shared" in command("privacy", "export", ANN, "--output", out)[2]
    data, files = unpacked(out)
    assert values_of(data, ids["letters"]) == {
        ("result", "each"): "sent to Ann Ash",
        ("log", "mail"): "writing to Ann Ash",
    }
    assert {"place": "input", "name": "people", "count": 1} in data["entries"][2]["left_out"]
    assert b"bob" not in b"".join([each for each in files.values() if each != SCAN]).lower()

    assert command("privacy", "export", ANN, "--output", out)[2] == transcribed()
    command("privacy", "export", ANN, "--output", out, "--force", "--shared", "--workflow", "letters")
    data, files = unpacked(out)
    assert len(data["entries"]) == 1
    assert values_of(data, ids["letters"])["input", "people"] == PEOPLE
    assert b"to Bob" not in files["data.json"]


def test_batch_items_do_not_belong_to_the_sender(
    client: SyncClient, ids: dict[str, str], tmp_path: Path
) -> None:
    client.subject_requests.export("shop", tmp_path / "a.zip")
    assert values_of(unpacked(tmp_path / "a.zip")[0], ids["letters"]) == {}


@pytest.mark.parametrize("ran", ["one item", "no loop"])
def test_a_batch_does_not_belong_to_its_sender_even_if_few_of_its_subjects_are_known(
    client: SyncClient, tmp_path: Path, ran: str
) -> None:
    batch = {"language": 2, **WORKFLOWS["letters"]}
    if ran == "no loop":
        batch["nodes"] = [step("gate", "wait_signal", name="go"), *batch["nodes"]]
        batch["edges"] = [edge("gate", "each"), *batch["edges"]]
    inputs = {"people": [{"email": "fay@example.org", "name": "Fay Fir"}], "sender": ran}
    id = client.start(batch, inputs=inputs, wait_s=30 * (ran == "one item")).id
    client.subject_requests.export(ran, tmp_path / "a.zip")
    data, files = unpacked(tmp_path / "a.zip")
    assert b"Fay" not in files["data.json"]
    assert data["entries"][0]["shared"]
    client.subject_requests.export(ran, tmp_path / "a.zip", shared=True)
    assert values_of(unpacked(tmp_path / "a.zip")[0], id)["input", "people"] == inputs["people"]


def test_pending_change_requests_are_found_and_exported(
    running: NodeProcess,
    command: Command,
    clerk: Callable[[str], SyncClient],
    client: SyncClient,
    tmp_path: Path,
) -> None:
    gil, token = "gil@example.org", client.access.create_token("till", role="operator").text
    clerk(
        '@agree("1 of role:admin") forbid (principal, action == Action::"executions:start", resource) '
        'unless { principal in Role::"admin" }'
    )
    calls = {"refund": {"email": gil, "iban": IBAN}, "letters": {"sender": gil, "people": PEOPLE}}
    with SyncClient(running.address, token=token) as other:
        for workflow, inputs in calls.items():
            with pytest.raises(ApprovalRequired) as held:
                other.start(workflow_id=workflow, inputs=inputs)
    assert command("privacy", "find", gil)[1].startswith("2 change requests; since 20")
    client.subject_requests.export(gil, tmp_path / "a.zip")
    data, files = unpacked(tmp_path / "a.zip")
    own, batch = data["entries"]
    assert data["totals"] == client.subject_requests.find(gil)["totals"]
    assert (own["kind"], own["presence"], own["workflow_id"]) == ("call", "live", "refund")
    assert values_of(data, own["id"])["call", "POST /v1/executions"]["inputs"] == calls["refund"]
    assert (batch["id"], batch["values"], batch["left_out"][0]["place"]) == (held.value.request, [], "call")
    assert b"Birch" not in b"".join(files.values())
    assert client.subject_requests.reads(gil)["reads"][0]["id"] == own["id"]


def test_reads_report_who_accessed_the_data_and_why(
    command: Command, client: SyncClient, ids: dict[str, str], tmp_path: Path
) -> None:
    before = client.subject_requests.reads(ANN)["reads"]
    command("privacy", "find", ANN, "--search")
    assert f'email "{ANN}"' in command("executions", "show", ids["refund"], "--why", "Rückruf 7")[1]
    [read] = [each for each in client.subject_requests.reads(ANN)["reads"] if each not in before]
    assert (read["id"], read["classes"], read["why"]) == (ids["refund"], ["payment", "personal"], "Rückruf 7")
    assert read["who"] == client.access.whoami()["subject"]
    command("privacy", "export", ANN, "--output", tmp_path / "a.zip", "--why", "case 9")
    lines = [line.split("\t") for line in command("privacy", "reads", ANN)[1].splitlines()]
    assert {line[2] for line in lines if line[5] == "case 9"} >= set(ids.values())


def test_calls_are_audited_without_the_name(running: NodeProcess, client: SyncClient, tmp_path: Path) -> None:
    client.subject_requests.find(ANN)
    client.subject_requests.export(ANN, tmp_path / "a.zip")
    eventually(
        lambda: all(client.audit.list(action=each)[0] for each in ("findPerson", "exportPerson")),
        what="records",
    )
    with (
        SyncClient(running.address, why=f"letter of {ANN}") as naming,
        pytest.raises(ApiError, check=transcribed()),
    ):
        naming.subject_requests.export(ANN, tmp_path / "b.zip")
    assert ANN not in b"".join(client.audit.export()).decode() + running.log_text()


def test_a_masked_reader_cannot_export(
    clerk: Callable[[str], SyncClient], ids: dict[str, str], tmp_path: Path
) -> None:
    other = clerk('forbid (principal, action == Action::"data:read", resource == Class::"payment")')
    with pytest.raises(ApiError, check=transcribed("payment")):
        other.subject_requests.export(ANN, tmp_path / "a.zip")
    assert list(tmp_path.iterdir()) == []


def test_executions_hidden_by_a_policy_are_only_counted(
    clerk: Callable[[str], SyncClient], ids: dict[str, str], tmp_path: Path
) -> None:
    hidden = 'resource == Workflow::"refund" || resource == Workflow::"notes"'
    people = clerk(
        f'forbid (principal, action == Action::"executions:read", resource) when {{ {hidden} }}'
    ).subject_requests
    people.export(ANN, tmp_path / "a.zip")
    answers = [
        people.find(ANN),
        unpacked(tmp_path / "a.zip")[0],
        people.reads(ANN),
        people.search(ANN),
        people.check(),
    ]
    assert [each.get("totals", each)["hidden"] for each in answers] == [1, 1, 1, 5, 5]
    assert [
        each for each in ("refund", "notes", ids["refund"], "payment") if each in json.dumps(answers)
    ] == []


def test_an_export_waits_for_four_eyes_approval(
    running: NodeProcess,
    clerk: Callable[[str], SyncClient],
    client: SyncClient,
    ids: dict[str, str],
    tmp_path: Path,
) -> None:
    token = client.access.create_token("desk", role="viewer").text
    clerk(
        '@agree("1 of role:admin") forbid (principal, action == Action::"data:manage", resource) '
        'unless { principal in Role::"admin" }; '
        '@id("desk") permit (principal, action in [Action::"data:manage", Action::"data:read"], resource)'
    )
    with SyncClient(running.address, token=token, why="case 11") as other:
        with pytest.raises(ApprovalRequired) as held:
            other.subject_requests.export(ANN, tmp_path / "a.zip")
        shown, fingerprint = (
            client.approvals.get(held.value.request).raw,
            client.subject_requests.find(ANN)["fingerprint"],
        )
        assert ANN not in str(shown)
        assert shown["request"]["body"] == {"subject": fingerprint, "shared": False, "why": "case 11"}
        assert fingerprint == client.erasure.preview(ANN).fingerprint
        client.approvals.approve(held.value.request)
        for subject, more in ((BOB, {}), (ANN, {"shared": True}), (ANN, {"workflow_id": "claim"})):
            with pytest.raises(ApprovalRequired):
                other.subject_requests.export(subject, tmp_path / "a.zip", **more)
        with pytest.raises(ApiError, match="audit:read"):  # before a change request is created
            other.subject_requests.export_login("eve", tmp_path / "a.zip")
        other.subject_requests.export(ANN.upper(), tmp_path / "a.zip")
    assert client.subject_requests.reads(ANN)["reads"][0]["why"] == "case 11"
    assert values_of(unpacked(tmp_path / "a.zip")[0], ids["refund"])["input", "iban"] == IBAN


def test_an_approval_grants_no_data_class_so_such_an_export_is_rejected(
    running: NodeProcess,
    clerk: Callable[[str], SyncClient],
    client: SyncClient,
    ids: dict[str, str],
    tmp_path: Path,
) -> None:
    token, actions = (
        client.access.create_token("post", role="viewer").text,
        'Action::"data:manage", Action::"data:read"',
    )
    clerk(
        f'@agree("1 of role:admin") forbid (principal, action in [{actions}], resource) '
        f'unless {{ principal in Role::"admin" }}; @id("post") permit (principal, action in [{actions}], resource)'
    )
    with (
        SyncClient(running.address, token=token) as other,
        pytest.raises(ApiError, check=transcribed()),
    ):
        other.subject_requests.export(ANN, tmp_path / "a.zip")


def test_a_login_gets_its_own_audit_records(
    running: NodeProcess, client: SyncClient, clerk: Callable[[str], SyncClient], tmp_path: Path
) -> None:
    for name in ("eve", "steve"):
        with SyncClient(
            running.address, token=client.access.create_token(name, role="operator").text
        ) as other:
            other.kv.put(f"by-{name}", 1)
    client.subject_requests.export_login("eve", tmp_path / "a.zip")
    records = unpacked(tmp_path / "a.zip")[0]["records"]
    assert all(each["who"].endswith("(eve)") for each in records)
    # The `useLogin` record is written in the background, so the export may or may not include it yet.
    assert [each["target"] for each in records if each["action"] != "useLogin"] == ["by-eve"]
    with pytest.raises(ApiError, match="audit:read"):
        clerk('forbid (principal, action == Action::"audit:read", resource)').subject_requests.export_login(
            "eve", tmp_path / "b"
        )


def test_an_export_over_the_size_limit_fails_and_leaves_no_file(
    command: Command, client: SyncClient, tmp_path: Path
) -> None:
    client.run(workflow_id="big", inputs={"email": "big@example.org", "text": "x" * 1_000_001})
    status, _, said = command("privacy", "export", "big@example.org", "--output", tmp_path / "a.zip")
    assert status != 0
    assert "export_bytes_max" in said
    assert list(tmp_path.iterdir()) == []


def test_an_export_with_a_reason_includes_stored_values_hosts_and_retention_times(
    command: Command, client: SyncClient, tmp_path: Path
) -> None:
    cy, out = "cy@example.org", tmp_path / "a.zip"
    client.erasure.put_class("health", retention_s=86400, needs_reason=True)
    command("kv", "set", "chart", "flu", "--class", "health", "--subject", cy)
    with HTTPServer(("127.0.0.1", 0), BaseHTTPRequestHandler) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/{{{{ inputs.email }}}}"
        lab = step("lab", "http", {"retry": {"max_attempts": 1}}, url=url) | {"class": "health"}
        client.start(
            {"language": 2, "edges": [], "nodes": [lab], **OF_EMAIL}, inputs={"email": cy}, wait_s=30
        )
    found = command("privacy", "find", cy)[1]
    assert found == transcribed("127.0.0.1")
    assert command("kv", "show", "chart")[2] == transcribed("--why")
    assert command("kv", "show", "chart", "--why", "call") == (0, '"flu"\n', "")
    assert [(each["id"], each["why"]) for each in client.subject_requests.reads(cy)["reads"]] == [
        ("chart", "call")
    ]
    assert command("privacy", "export", cy, "--output", out)[2] == transcribed("health")
    command("privacy", "export", cy, "--output", out, "--why", "case 12")
    data, files = unpacked(out)
    assert data["totals"] == client.subject_requests.find(cy)["totals"]
    assert values_of(data, "chart") == {("kept", "chart"): "flu"}
    assert list(data["entries"][0]["kept_until"]) == ["health"]
    assert b"health: erased 1 day after" in files["index.html"]


def test_a_subject_under_legal_hold_is_restricted_and_an_erased_one_is_not_found(
    client: SyncClient, tmp_path: Path
) -> None:
    people = [{"email": f"{name}@example.org", "name": name} for name in ("di", "ed")]
    id = client.run(workflow_id="letters", inputs={"people": people, "sender": "club"}).id
    client.erasure.put_legal_hold("case", subject="di@example.org", why="court")
    client.erasure.erase("di@example.org", why="asked", shared=True)
    eventually(lambda: client.subject_requests.find("di@example.org")["totals"]["barred"], what="barred")
    with pytest.raises(ApiError, match="data:held"):
        client.subject_requests.export("di@example.org", tmp_path / "a.zip")
    client.erasure.delete_legal_hold("case")
    eventually(lambda: not client.subject_requests.find("di@example.org")["items"], what="erased")
    client.subject_requests.export("club", tmp_path / "a.zip")
    assert values_of(unpacked(tmp_path / "a.zip")[0], id) == {}
    client.subject_requests.export("ed@example.org", tmp_path / "a.zip", shared=True)
    assert "sent to ed" in values_of(unpacked(tmp_path / "a.zip")[0], id)["result", "each"]["results"]
