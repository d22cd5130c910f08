"""Tests the debug adapter's message framing, its mapping of steps to lines, and its display of values."""

from __future__ import annotations

import io
import json

import pytest
import yaml

from cli.debugging.dap.arguments import VariablesArguments
from cli.debugging.dap.editor import DapRequestError, path_of
from cli.debugging.dap.framing import DapMessageInvalid, DapStreamCorrupt, encode_message, read_message
from cli.debugging.dap.lines import StepLines
from cli.debugging.dap.variables import (
    STEP_SCOPE,
    VariablePath,
    VariablePresenter,
    part_named,
    preview,
    value_at_path,
    variables_max,
)
from node.language.loading.source import decode_text, read_source
from node.language.values import Bytes, from_json
from tests.support.nodes.node_process import ROOT
from tests.support.rigs.dap_rig import ORDER, Failed, editor
from tests.transcripts import Transcribed, transcribed


def test_messages_are_read_in_sequence_regardless_of_extra_headers() -> None:
    other = b"content-type: application/json\ncontent-length: 10\n\n" + '{"a":"é"}'.encode()
    stream = io.BytesIO(encode_message({"text": "தையல் \ud800"}) + other)
    assert [read_message(stream) for _ in range(3)] == [{"text": "தையல் \ud800"}, {"a": "é"}, None]


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (b"Content-Length: -1\r\n\r\n", transcribed()),
        (b"Content-Length: 99999999999\r\n\r\n", transcribed(16777216)),
        (b"Content-Length: 5\r\n\r\n{}", transcribed(2, 5)),
        (b"Content-Length: 5\r\n", transcribed()),
        (b"Content-Type: " + b"x" * 5000, transcribed(1024)),
        (b"\r\n" * 5000, transcribed(1024)),
        (b"GET / HTTP/1.1\r\n\r\n", transcribed("Content-Length")),
    ],
)
def test_a_stream_that_is_not_the_protocol_is_refused_with_the_reason(
    content: bytes, said: Transcribed
) -> None:
    with pytest.raises(DapStreamCorrupt, check=said):
        read_message(io.BytesIO(content))


@pytest.mark.parametrize("content", [b"{", b"[]", b"\xff\xfe", b"[" * 100_000], ids=range(4))
def test_a_non_object_message_does_not_affect_the_next_one(content: bytes) -> None:
    stream = io.BytesIO(b"Content-Length: %d\r\n\r\n%b" % (len(content), content) + encode_message({}))
    with pytest.raises(DapMessageInvalid):
        read_message(stream)
    assert read_message(stream) == {}


def test_a_session_answers_wrong_requests_and_ends_at_garbage_without_waiting_for_more() -> None:
    with editor() as e:
        e.send(type="request", command=["launch"])
        for command, arguments, said in [
            ("threads", {}, transcribed("`launch`", "`attach`")),
            ("initialize", {"linesStartAt1": "yes"}, transcribed("`bool`", "`str`", "`linesStartAt1`")),
            ("launch", {}, transcribed("`execution`")),
            ("launch", {"bundel": "a.tnx"}, transcribed("`bundle`")),
            ("launch", {"bundle": "/dev/zero"}, transcribed()),
            ("launch", {"bundle": "a\0.tnx"}, transcribed()),
            ("launch", {"bundle": str(ROOT / "LICENSE")}, transcribed("LICENSE")),
            ("launch", {"bundle": "a.tnx", "cwd": "/no/such"}, transcribed("/no/such")),
            ("launch", {"execution": "00", "token": "tn_secret"}, transcribed("`token`")),
            ("launch", {"execution": "00", "node": "a:b:c"}, transcribed("node")),
            ("attach", {}, transcribed("`workflow`")),
            ("attach", {"function": {"socket": "/no/such", "file": "a.py", "line": 1}}, transcribed()),
        ]:
            with pytest.raises(Failed, check=said) as refusal:
                e.ask(command, **arguments)
            assert "tn_secret" not in str(refusal.value)
        e.line.sendall(b'{"seq": 1')
        while "Content-Length" not in e.said:
            e.event("output")
        assert e.said == transcribed("`command`", "Content-Length")
        assert e.line.recv(1) == b""


def lines_of(content: bytes) -> StepLines:
    return StepLines(read_source(decode_text(content)))


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize(("indent", "ending"), [(2, "\n"), ("\t", "\r\n")])
def test_every_line_of_a_step_maps_to_it_in_any_json_formatting(
    encoding: str, indent: str, ending: str
) -> None:
    tricky = {"type": "x", "data": {"id": "inner", "nodes": [], "text": '"}], \\ \u2028'}, "id": 'qu"é'}
    steps = [tricky, *ORDER["nodes"]]
    text = json.dumps({"about": {"nodes": [{"id": "no"}]}, "nodes": steps, "edges": []}, indent=indent)
    lines, rows = lines_of(text.replace("\n", ending).encode(encoding)), text.split("\n")
    expected = [each["id"] for each in steps for _ in json.dumps(each, indent=1).split("\n")]
    assert [lines.step_at(number + 1) for number in range(len(rows))] == [None] * 9 + expected + [None] * 3
    for each in steps:
        assert rows[lines.place_of(each["id"]).line - 1].strip().startswith(f'"id": {json.dumps(each["id"])}')


def test_steps_on_one_line_are_distinguished_by_utf_16_columns() -> None:
    lines = lines_of('{"n":"😀","Nodes":[{"id":"a"},7,{"ID":"b"},{"id":\n"c"}, {\n"id":"d"}]}'.encode())
    assert [lines.place_of(id) for id in "abcd"] == [(1, 20), (1, 33), (1, 44), (3, 1)]
    assert [lines.step_at(1, column) for column in (None, 1, 29, 33, 42, 44)] == list("aaabbc")
    assert [lines.step_at(2), lines.step_at(2, 1)] == ["d", "c"]


def test_the_lines_of_a_yaml_step_exclude_trailing_comments() -> None:
    rows = [
        ("# தையல் 😀", None),
        ("usual: &usual {type: expression, id: none}", None),
        ("nodes:", None),
        ("  - <<: *usual", "a"),
        ("    id: a", "a"),
        ("    data:", "a"),
        ("      id: |", "a"),
        ("        - id: no", "a"),
        ("", None),
        ("  # the next", None),
        ("  - {id: b,", "b"),
        ("     data: {}}", "b"),
        ("  - id: c", "c"),
        ("edges:", None),
        ("  - {id: e}", None),
    ]
    lines = lines_of("\r\n".join(row for row, _ in rows).encode())
    assert [lines.step_at(number + 1) for number in range(len(rows))] == [id for _, id in rows]
    assert [lines.place_of(id).line for id in "abc"] == [5, 11, 13]


def test_the_steps_of_all_examples_are_found_as_json_and_as_yaml() -> None:
    for path in (ROOT / "examples").glob("*.json"):
        workflow = json.loads(path.read_text())
        for text in (path.read_text(), yaml.safe_dump(workflow)) if "nodes" in workflow else ():
            lines = lines_of(text.encode())
            ids = [each["id"] for each in workflow["nodes"]]
            assert [lines.step_at(lines.place_of(id).line) for id in ids] == ids


def test_a_file_is_named_by_a_path_or_a_uri() -> None:
    assert str(path_of("file:///a%20b/%C3%A9.json")) == "/a b/é.json"
    assert str(path_of("../x.json", "/a/b")) == "/a/x.json"


def test_large_values_are_abbreviated_and_paged() -> None:
    shelf, way = VariablePresenter(), VariablePath(1, STEP_SCOPE, ("input",))
    rows = from_json([{"n": number, "a b": "\x1b[2J"} for number in range(5000)])
    described = shelf.describe(way, rows)
    assert (described["indexedVariables"], len(described["value"])) == (5000, 201)
    page = shelf.page(
        way, rows, VariablesArguments(variables_reference=1, filter="indexed", start=4998, count=100)
    )
    assert [each["evaluateName"] for each in page] == ["input[4998]", "input[4999]"]
    assert page[0]["value"] == '{"n": 4998, "a b": "\\u001b[2J"}'
    assert shelf.page(way, rows, VariablesArguments(variables_reference=1, filter="named")) == []
    whole = shelf.page(way, rows, VariablesArguments(variables_reference=1))
    assert (len(whole), whole[-1]["value"][:9]) == (variables_max + 1, "4000 more")
    assert way.child(3).child("a b").expression == 'input[3]["a b"]'
    assert part_named({"a\n": 1}, '"a\\n"') == "a\n"
    assert preview(Bytes(b"abc", "text/plain", None)) == "<text/plain, 3 bytes>"
    with pytest.raises(DapRequestError):
        value_at_path(rows, (5000,))
