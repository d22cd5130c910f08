"""`graphql`, `access documents` and `access tokens create --documents-only`, against a node."""

from __future__ import annotations

import hashlib
import io
import json
import os
import re
import signal
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from cli.graphql.document_files import read_document
from cli.main import main
from tests.support.nodes import fork_server
from tests.support.nodes.embedded_node import EmbeddedNode, embedded_node
from tests.support.nodes.node_process import ROOT
from tests.transcripts import Transcribed, transcribed

ECHO = {
    "language": 2,
    "nodes": [{"id": "a", "type": "set", "data": {"values": {"inputs": "{{ inputs }}"}}}],
    "edges": [],
}
TEXT = "# Größe\nquery One($id: ID!) {\n  workflow(id: $id) { id }\n}\n"
ID = f"sha256:{hashlib.sha256(TEXT.encode()).hexdigest()}"


class Result(NamedTuple):
    status: Any
    out: str
    err: str

    @property
    def data(self) -> Any:
        return json.loads(self.out)["data"]


Command = Callable[..., Result]


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[EmbeddedNode]:
    with embedded_node(tmp_path_factory.mktemp("graphql") / "data") as process:
        with process.client() as client:
            client.register_workflow(ECHO, workflow_id="4711")
        yield process


@pytest.fixture
def command(
    running: EmbeddedNode, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> Command:
    """Run `thaiyyal-node ARGUMENTS` in this process, in a folder that has one.graphql."""
    monkeypatch.setenv("THAIYYAL_NODE", running.address)
    monkeypatch.chdir(tmp_path)
    Path("one.graphql").write_bytes(TEXT.encode())

    def run(*arguments: str, stdin: bytes = b"") -> Result:
        monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(stdin)))
        with pytest.raises(SystemExit) as ended:
            main(arguments)
        return Result(ended.value.code, *capsys.readouterr())

    return run


def test_a_document_is_a_text_a_file_or_standard_input(command: Command) -> None:
    for document in (TEXT, "one.graphql", "-"):
        ran = command("graphql", document, "-i", "id=4711", stdin=TEXT.encode("utf-8-sig"))
        assert (ran.status, ran.data, ran.err) == (0, {"workflow": {"id": "4711"}}, "")


def test_variables_operation_and_key_reach_the_mutation(command: Command) -> None:
    document = """query Other { __typename }
        mutation Start($inputs: Value, $key: String) {
            a: startExecution(workflowId: "4711", inputs: $inputs, waitS: 30) { id finalOutput }
            b: startExecution(workflowId: "4711", idempotencyKey: $key) { id } }"""
    arguments = ("graphql", document, "--operation", "Start", "-i", 'inputs={"n": 3}', "-i", "key=1.50")
    first, again = command(*arguments, "--key", "k"), command(*arguments, "--key", "k")
    assert first.data["a"]["finalOutput"] == {"inputs": {"n": 3}}
    assert first.data == again.data
    assert "by --operation: Other, Start" in command("graphql", document).err


def test_errors_have_a_location_advice_and_an_exit_status_for_partial_or_total_failure(
    command: Command,
) -> None:
    part = command("graphql", '{ __typename\n  a: workflow(id: "x") { id } b: workflow(id: "y") { id } }')
    first, second, advice = part.err.splitlines()
    assert (part.status, part.data) == (1, {"__typename": "Query", "a": None, "b": None})
    assert (first[:17], first[-11:], second[:18]) == (
        "document:2:3: a: ",
        "(not_found)",
        "document:2:31: b: ",
    )
    assert advice == json.loads(part.out)["errors"][0]["extensions"]["what_to_do"]

    Path("typo.graphql").write_text("{\n  workflw\n}\n")
    refused = command("graphql", "typo.graphql")
    assert (refused.status, refused.err[:18]) == (4, "typo.graphql:2:3: ")
    assert "errors" in json.loads(refused.out)


@pytest.mark.parametrize(
    ("arguments", "cause"),
    [
        ((), transcribed()),
        (("{ a }", "--schema"), transcribed()),
        (("none.graphql",), transcribed("none.graphql")),
        (("",), transcribed()),
        (("{ a }", "--key", "order 17"), transcribed()),
        (("{ a }", "--after", "1"), transcribed()),
        (("{ a }", "-i", "a=1", "--file", "a=one.graphql"), transcribed("--input", "--file")),
    ],
)
def test_wrong_arguments_are_named(command: Command, arguments: tuple[str, ...], cause: Transcribed) -> None:
    ran = command("graphql", *arguments)
    assert (ran.status, ran.out, ran.err) == (2, "", cause)


def test_the_schema_is_printed_as_sdl(command: Command) -> None:
    ran = command("graphql", "--schema")
    assert (ran.status, "\ntype Subscription {\n" in ran.out) == (0, True)


def test_a_subscription_prints_a_line_for_each_message_until_it_completes(
    command: Command, running: EmbeddedNode
) -> None:
    document = "subscription($id: ID!) { events(execution: $id) { seq } }"
    with running.client() as client:
        execution = client.run(workflow_id="4711")
        history = [{"events": {"seq": event.seq}} for event in client.history(execution.id)]
        kept = client.access.put_document(document)
    variable = ("-i", f'id="{execution.id}"')
    for named in ((document,), ("--document-id", kept.id)):
        ran = command("graphql", *named, *variable)
        messages = list(map(json.loads, ran.out.splitlines()))
        assert (ran.status, [message["data"] for message in messages]) == (0, history)
    rest = command("graphql", document, *variable, "--after", messages[0]["extensions"]["cursor"])
    assert rest.out.splitlines() == ran.out.splitlines()[1:]


def test_a_subscription_prints_at_once_and_ends_quietly_by_ctrl_c(
    running: EmbeddedNode, tmp_path: Path
) -> None:
    words = [
        *fork_server.AS_SCRIPT,
        "graphql",
        "subscription { changes { missed } }",
        "--node",
        running.address,
    ]
    read, write = os.pipe()
    with open(read) as out, (tmp_path / "err").open("w") as err:
        process = fork_server.start(words, cwd=ROOT, env=os.environ, streams=(0, write, err.fileno()))
        os.close(write)
        try:
            assert json.loads(out.readline())["data"] == {"changes": {"missed": False}}
            process.send_signal(signal.SIGINT)
            assert process.wait(30) == 130
        finally:
            process.kill()
            process.wait()
    assert (tmp_path / "err").read_text().strip() == ""


def test_a_documents_only_token_runs_a_stored_file_in_any_encoding(
    command: Command, monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("windows.graphql").write_bytes(f"{TEXT}\n".replace("\n", "\r\n").encode("utf-8-sig"))
    put = command("access", "documents", "set", "one.graphql", "windows.graphql")
    assert (put.status, put.out) == (0, f"{ID}  one.graphql\n{ID}  windows.graphql\n")
    assert put.err == transcribed("windows.graphql", "sha256sum")
    assert f"{ID}\t" in command("access", "documents", "list").out
    assert command("access", "documents", "show", ID.removeprefix("sha256:")).out == TEXT

    token = command("access", "tokens", "create", "wallboard", "--role", "viewer", "--documents-only")
    assert token.err == transcribed()
    assert re.search(r"\twallboard\t.*\tdocuments\n", command("access", "tokens", "list").out)
    with monkeypatch.context() as wallboard:
        wallboard.setenv("THAIYYAL_API_TOKEN", token.out.strip())
        for named in (("windows.graphql",), ("--document-id", ID)):
            assert command("graphql", *named, "-i", 'id="4711"').data == {"workflow": {"id": "4711"}}
        assert command("graphql", "{ __typename }").status == 4

    assert command("access", "documents", "delete", "windows.graphql", ID).status == 0
    assert command("access", "documents", "show", ID).status == 4
    assert command("access", "documents", "delete", ID[:20]).status == 2


def test_no_file_is_stored_if_one_is_invalid(command: Command) -> None:
    Path("good.graphql").write_text("query Good { __typename }\n")
    Path("typo.graphql").write_text("\n{\n  workflw\n}\n")
    Path("empty.graphql").write_text(" \n")
    before = command("access", "documents", "list", "--json").out
    ran = command("access", "documents", "set", "good.graphql", "typo.graphql", "empty.graphql")
    typo, empty, last = ran.err.splitlines()
    assert (ran.status, ran.out, typo[:18], empty) == (
        1,
        "",
        "typo.graphql:3:3: ",
        transcribed("empty.graphql: "),
    )
    assert last == transcribed("2", "3")
    checked = command("access", "documents", "set", "good.graphql", "--dry-run", "--json")
    assert json.loads(checked.out) == [{"file": "good.graphql", "id": read_document("good.graphql").id}]
    assert command("access", "documents", "list", "--json").out == before


@pytest.mark.parametrize(
    "content",
    [
        TEXT.encode("utf-8-sig"),
        f"\ufeff{TEXT}".encode("utf-8-sig"),
        TEXT.replace("\n", "\r").encode(),
        f"{TEXT}\n \t\n\x1a".encode(),
    ],
    ids=["mark", "two marks", "CR", "blank lines"],
)
def test_encoding_and_editor_artifacts_do_not_change_a_document_id(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "a.graphql").write_bytes(content)
    file = read_document(str(tmp_path / "a.graphql"))
    assert (file.id, file.is_as_saved) == (ID, False)


@pytest.mark.parametrize("text", [TEXT.rstrip(), f"\n\n{TEXT}", TEXT.replace("\n", " \n")])
def test_the_id_of_a_plain_file_is_the_hash_of_its_bytes(tmp_path: Path, text: str) -> None:
    (tmp_path / "a.graphql").write_bytes(text.encode())
    assert read_document(str(tmp_path / "a.graphql")).id[7:] == hashlib.sha256(text.encode()).hexdigest()


def test_a_mutation_that_needs_approval_names_its_change_request(
    command: Command, running: EmbeddedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    rule = """@id("starts") @agree("1 of role:admin")
        forbid (principal, action == Action::"executions:start", resource == Workflow::"payout")
        unless { principal in Role::"admin" };"""
    with running.client() as client:
        client.register_workflow(ECHO, workflow_id="payout")
        client.access.put_rules(rule)
        monkeypatch.setenv("THAIYYAL_API_TOKEN", client.access.create_token("ci", role="operator").text or "")
    ran = command("graphql", 'mutation { startExecution(workflowId: "payout") { id } }')
    assert (ran.status, ran.data) == (7, {"startExecution": None}), ran.err
    assert re.sub(r"rq-\d+", "<request>", ran.err) == transcribed(
        "document:1:12: startExecution", "payout", "thaiyyal-node approvals wait <request>"
    )
