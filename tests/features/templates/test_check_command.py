"""Tests what `templates check` rejects and accepts, and the locations that it reports."""

from __future__ import annotations

import base64
import gzip
import io
import json
import socket
import zipfile
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from cli.templates import check_command
from cli.templates.catalogue_folders import write_catalogue_index
from node.features.templates.format.publishing import fragments
from node.features.templates.format.publishing.checks import TemplateFinding, check_template
from node.features.templates.format.publishing.secrets import keywords_max
from tests.support.samples.built_in_templates import FOLDER, NAMES
from tests.transcripts import note_command, transcribed

# The values are split, so that secret scanners do not flag this file.
TOKEN = "ghp_" + "Zq8xW3vN7mK2pL9rT5yB1cD4fG6hJ0sA8uEo"
RANDOM = "q7Zx2Lw9Vb4Nk8Rt" + "1Ym5Hs3Pd6Jf0GcAuEoTiW"


def workflow(**data: Any) -> dict[str, Any]:
    return {
        "language": 2,
        "inputs": {"limit": {"type": "number", "default": 5}},
        "nodes": [
            {
                "id": "ask",
                "type": "http",
                "data": {"url": "https://api.example.com/{{ inputs.limit }}", **data},
            },
            {"id": "done", "type": "set", "data": {"values": {"ok": True}}},
        ],
        "edges": [{"source": "ask", "target": "done"}],
    }


def files(changes: dict[str, Any] | None = None, **about: Any) -> dict[str, bytes]:
    trees = {
        "workflow.json": workflow(),
        "template.json": {"title": "Ask", "licence": "MIT", **about},
        "README.md": b"# Ask\n",
        "samples/one.json": {"results": {"ask": 1}, "expect": {"ok": True}},
    } | (changes or {})
    return {
        path: each if isinstance(each, bytes) else json.dumps(each, indent=1).encode()
        for path, each in trees.items()
        if each is not None
    }


def found(changes: dict[str, Any] | None = None, **about: Any) -> list[TemplateFinding]:
    return check_template("ask", files(changes, **about), check_command.run_sample_quietly)


def places(findings: list[TemplateFinding]) -> list[tuple[str, str, str]]:
    return [(each.kind, each.file.removeprefix("ask/"), each.place) for each in findings if not each.allowed]


def in_sample(value: Any) -> list[tuple[str, str]]:
    return [
        (kind, place) for kind, _, place in places(found({"samples/one.json": {"results": {"ask": value}}}))
    ]


def check(folder: Path, *options: str) -> tuple[int, str]:
    result = CliRunner().invoke(check_command.check_command, [str(folder), *options], catch_exceptions=False)
    note_command(["templates"], result.output)
    return result.exit_code, result.output


def write(folder: Path, contents: dict[str, bytes]) -> Path:
    for path, content in contents.items():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_bytes(content)
    return folder


def zipped(content: bytes) -> bytes:
    file = io.BytesIO()
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("xl/sharedStrings.xml", content)
    return file.getvalue()


def test_all_built_in_templates_pass_and_no_connection_is_opened(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(socket.socket, "connect", lambda *_: pytest.fail("it connects"))
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: pytest.fail("it looks a name up"))
    status, output = check(FOLDER, "--json")
    assert (status, json.loads(output)["templates"]) == (0, list(NAMES)), output
    assert in_sample("xoxb-" + "1234567890-1234567890-abcdefgh") == [("secret", "results.ask")]


@pytest.mark.parametrize(
    "data",
    [
        {"body": TOKEN},
        {"body": RANDOM},
        {"body": "AKIA" + "IOSFODNN7EXAMPLE"},
        {"body": "-----BEGIN RSA " + "PRIVATE KEY-----\nabc"},
        {"body": "dbname=shop password=hunter22"},
        {"body": f"{TOKEN} # pragma: allowlist secret"},
        {"body": "x " * 3000 + TOKEN},
        {"body": {"password": "hunter22"}},
        {"headers": {"Authorization": "Bearer hunter22"}},
        {"headers": {"X-Api-Key": "hunter22"}},
        {"url": "https://ann:hunter22@api.example.com/"},
        {"url": "https://api.example.com/?api_key=hunter22"},
    ],
)
def test_a_secret_is_rejected_with_its_location_and_is_not_quoted(data: dict[str, Any]) -> None:
    [finding] = found({"workflow.json": workflow(**data)})
    [(path, value)] = fragments.leaves(data)
    assert (finding.kind, finding.place) == ("secret", ".".join(map(str, ("ask", *path))))
    assert json.dumps(value) in json.dumps(workflow(**data), indent=1).split("\n")[finding.line - 1]
    assert not any(each in repr(finding) for each in (TOKEN, RANDOM, "hunter22", "AKIA"))


@pytest.mark.parametrize(
    "text",
    [
        *("10.1.2.3", "see 192.168.0.7.", "172.31.0.1:5432", "100.64.0.9", "169.254.7.7", "10.0.0.1.nip.io"),
        *("http://127.1/", "http://2130706433/", "http://0x7f000001", "http://0177.0.0.1/", "http://0/"),
        *("http://[::1]:80/", "fe80::1", "at fd12:3456::1 now", "http://[::ffff:a00:1]/", "ping('fd00::7')"),
        *(
            "http://%31%30.0.0.1/",
            "http://\uff11\uff10\u30020\u30020\u30021/",
            "HTTP://WIKI/",
            "localhost:8080",
        ),
        *("db.corp", "printer.local", "https://a.b.internal./x", "postgres://ann@db/shop", "host=db port=1"),
    ],
)
def test_an_internal_address_is_rejected_in_any_notation(text: str) -> None:
    assert in_sample(text) == [("address", "results.ask")]


@pytest.mark.parametrize(
    "value",
    [
        *(
            "https://api.github.com/",
            "8.8.8.8",
            "192.0.2.1",
            "2001:db8::1",
            "172.32.0.1",
            "1.10.0.0.1",
            "12:30:00",
        ),
        *(
            "s3://bucket/key",
            "select a::date, 'x'::dec",
            "input.local",
            "threading.local()",
            "local.example.com",
        ),
        *(
            "ann@example.com",
            "bo@shop.example",
            "git@github.com:a/b",
            "logo@2x.png",
            "order@staging",
            "a@1.2.3",
        ),
        *("https://{{ inputs.host }}/", "123e4567-e89b-12d3-a456-426614174000", "Bearer {{ secrets.KEY }}"),
        *(
            {"password": "[secret DB]"},
            {"key": "reports/2026-01-31.csv"},
            {"etag": "9bb58f26192e4ba00f01e2e7b136bbd8"},
        ),
    ],
)
def test_values_that_only_look_sensitive_pass(value: Any) -> None:
    assert in_sample(value) == []


def test_a_host_without_a_domain_is_detected_by_its_field_name() -> None:
    assert in_sample({"db_host": "shop1:5432", "name": "shop1"}) == [("address", "results.ask.db_host")]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "cp1252"])
def test_an_email_address_is_found_in_any_file_encoding(encoding: str) -> None:
    text = "# Ask\r\n\r\nAsk Jörg <joerg@acme-works.de>.\r\n".encode(encoding)
    assert [(each.kind, each.file, each.line) for each in found({"notes/who.txt": text})] == [
        ("mail", "ask/notes/who.txt", 3)
    ]


@pytest.mark.parametrize(
    "pack",
    [bytes, zipped, gzip.compress, lambda text: b"\x89PNG\0\1\xff" + text, lambda text: zipped(zipped(text))],
)
def test_files_embedded_in_a_sample_are_scanned(pack: Any) -> None:
    content = pack(f"ann@acme-works.de,10.0.0.8,{TOKEN}".encode())
    assert sorted(in_sample({"$bytes": base64.b64encode(content).decode()})) == [
        (kind, "results.ask.$bytes") for kind in ("address", "mail", "secret")
    ]


def test_an_unreadable_archive_is_rejected() -> None:
    for content in (zipped(bytes(fragments.unpacked_bytes_max + 1)), zipped(b"abc")[:-9]):
        assert places(found({"a.zip": content})) == [("unreadable", "a.zip", "")]
    assert places(found({"a.zip": content}, allowed=[{"file": "a.zip", "why": "it shows damage"}])) == []


def test_a_secret_is_found_in_a_key_or_under_a_duplicate_key_and_never_printed() -> None:
    twice = f'{{"results": {{"ask": "{TOKEN}", "ask": 1}}}}'.encode()
    assert places(found({"samples/one.json": twice})) == [("secret", "samples/one.json", "results.ask")]
    findings = found({"samples/one.json": {"results": {"ask": 1}, "expect": {TOKEN: 1, "ok": TOKEN}}})
    assert {each.kind for each in findings} == {"secret", "sample"}
    assert TOKEN[:12] not in repr(findings)


def test_a_false_alarm_is_allowed_by_its_value_and_stays_visible() -> None:
    allowed = [{"value": "10.2.0.1", "why": "a version"}]
    [finding] = found({"README.md": b"Needs Acme 10.2.0.1"}, allowed=allowed)
    assert (finding.file, finding.allowed) == ("ask/README.md", "a version")
    assert places(found({"README.md": b"10.2.0.1 or 10.2.0.12"}, allowed=allowed)) == [
        ("address", "README.md", "")
    ]
    for stale in (allowed, [{"branch": "a:b"}], "all"):
        assert places(found(allowed=stale)) == [("allowance", "template.json", "allowed.0")]


@pytest.mark.parametrize(
    ("changes", "about", "expected"),
    [
        ({}, {"licence": " "}, ("licence", "template.json", "licence")),
        ({}, {"parameters": {"a": {"at": "ask.body"}}}, ("parameter", "template.json", "parameters.a")),
        (
            {"workflow.json": workflow(url="https://example.com/limit")},
            {"parameters": {"a": {"at": "inputs.limit"}}},
            ("parameter", "template.json", "parameters.a"),
        ),
        ({"README.md": b"a\n\n<b>b</b>"}, {}, ("readme", "README.md", "")),
        ({"workflow.json": workflow(method="FETCH")}, {}, ("workflow", "workflow.json", "ask.method")),
        ({"workflow.json": b"{"}, {}, ("invalid", "workflow.json", "")),
        ({"samples/one.json": None}, {}, ("sample", "samples", "")),
        ({"samples/Two.json": {}}, {}, ("sample", "samples/Two.json", "")),
        ({"samples/two.json": {}}, {}, ("sample", "samples/two.json", "results.ask")),
        (
            {"samples/two.json": {"results": {"ask": 1}, "expect": {"ok": 2}}},
            {},
            ("sample", "samples/two.json", "expect.ok"),
        ),
    ],
)
def test_a_template_that_would_fail_for_its_user_is_rejected(changes: Any, about: Any, expected: Any) -> None:
    assert places(found(changes, **about)) == [expected]


def test_every_branch_needs_a_sample_or_a_reason() -> None:
    tree = workflow()
    tree["nodes"].append({"id": "sorry", "type": "set", "data": {"values": {"ok": False}}})
    tree["edges"].append({"source": "ask", "sourceHandle": "error", "target": "sorry"})
    changes = {"workflow.json": tree}
    assert places(found(changes)) == [("branch", "workflow.json", "edges.1")]
    assert places(found(changes, allowed=[{"branch": "ask:error", "why": "it never fails"}])) == []
    failing = {"samples/two.json": {"results": {"ask": {"$error": {"code": "x"}}}}}
    assert found(changes | failing, parameters={"limit": {"at": "inputs.limit"}}) == []


def test_a_catalogue_is_refused_while_its_index_is_out_of_date(tmp_path: Path) -> None:
    write(tmp_path / "ask", files())
    write_catalogue_index(tmp_path)
    assert check(tmp_path)[0] == 0
    write(tmp_path / "ask", {"README.md": b"# Other\n"})
    status, output = check(tmp_path)
    assert status == 1
    assert output == transcribed("ask/README.md")
    assert check(tmp_path / "ask")[0] == 0
    write_catalogue_index(tmp_path, expires_s=-5)
    assert check(tmp_path)[1] == transcribed("expires")


def test_a_hidden_file_counts_and_an_empty_folder_does_not_pass(tmp_path: Path) -> None:
    assert check(tmp_path)[0] == 1
    status, output = check(write(tmp_path / "ask", files({".env": f"\nKEY={TOKEN}".encode()})))
    assert status == 1
    assert output == transcribed(tmp_path, "/ask/.env:2")


def test_nothing_passes_without_the_detectors(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(check_command, "find_spec", lambda name: None)
    status, output = check(write(tmp_path / "ask", files()))
    assert status == 1
    assert "thaiyyal-node[publish]" in output


def test_the_search_ends_with_a_refusal_in_a_text_full_of_keywords() -> None:
    line = b"password= " * (keywords_max // 2 + 1) + b"\n"
    [finding] = found({"notes.txt": b"fine\n" * 3 + line * 50})
    assert (finding.kind, finding.file, finding.line) == ("secret", "ask/notes.txt", 5)
    assert "keywords_max" in finding.message
