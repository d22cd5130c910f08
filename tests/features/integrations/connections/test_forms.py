"""Tests how a connection is built from its fields, and which hosts and paths it may access."""

from __future__ import annotations

from dataclasses import replace

import pytest

from node.errors import RequestInvalid
from node.features.integrations.connections import http_type
from node.features.integrations.connections.egress import ConnectionEgressPolicy, normalize_allowlist_entry
from node.features.integrations.connections.validation import connection_bytes_max, merge_fields
from node.language.steps.base import Settings
from node.worker.hosts.interfaces import DecryptedConnection, HostFailed
from tests.transcripts import transcribed

TEXT, SECRET = {"type": "string"}, {"type": "string", "x-secret": True}
SCHEMA = {
    "type": "object",
    "properties": {
        **dict.fromkeys(("host", "user", "workspace", "tls"), TEXT),
        "port": {"type": "integer", "default": 5432},
        "timeout_s": {"type": "number"},
        "password": SECRET,
        "url": SECRET,
        "token": {"anyOf": [SECRET, {"type": "null"}]},
        "keys": {"type": "object", "additionalProperties": SECRET},
    },
    "required": ["host", "password"],
    "additionalProperties": False,
}
KNOWN = merge_fields(
    "db", SCHEMA, {"host": "db.test", "user": "etl", "password": "hush-hush"}, None, "1"
).connection


def refused(given, known=KNOWN, type="db", schema=SCHEMA):
    with pytest.raises(RequestInvalid) as caught:
        merge_fields(type, schema, given, known, "2")
    assert "hush" not in f"{caught.value} {caught.value.problems}"
    return {each.path.removeprefix("fields."): each.message for each in caught.value.problems}


@pytest.mark.parametrize(
    "given", [{"user": None}, {"timeout_s": 3}, {"port": 5432}, {"host": "db.test"}, {"token": "hush-too"}]
)
def test_a_change_that_leaves_the_destination_alone_retains_the_other_fields(given):
    made = merge_fields("db", SCHEMA, given, KNOWN, "2").connection
    assert made.fields["host"] == "db.test"
    assert "password" in made.secrets
    assert "hush" not in made.written


@pytest.mark.parametrize(
    "given",
    [
        {"host": "other.test"},
        {"port": 1},
        {"tls": "off"},
        {"workspace": "mine"},
        {"url": "https://x.test"},
        {"keys": {"a": "hush-too"}},
    ],
)
def test_changing_the_destination_requires_the_secret_again(given):
    assert refused(given)["password"] == transcribed()
    assert (
        "hush"
        not in merge_fields("db", SCHEMA, given | {"password": "hush-hush"}, KNOWN, "2").connection.written
    )


def test_changing_the_type_retains_no_fields():
    assert "password" in str(refused({"host": "db.test"}, type="other"))


@pytest.mark.parametrize(
    ("given", "field", "said"),
    [
        ({"pasword": "hush-hush"}, "pasword", transcribed("password")),
        ({"usr": None}, "usr", transcribed()),
        ({"port": "many"}, "port", transcribed()),
        ({"password": "hush"}, "password", transcribed("6")),
        ({"password": ["hush-hush"]}, "password", transcribed()),
        ({"keys": "hush-hush"}, "keys", transcribed()),
        ({"password": ""}, "password", transcribed()),
        ({"host": "db://etl:hush-hush@db.test"}, "host", transcribed()),
        ({"user": "x" * connection_bytes_max}, "fields", transcribed("connection_bytes_max")),
    ],
)
def test_an_error_is_reported_at_its_field_without_secrets(given, field, said):
    assert refused(given)[field] == said


@pytest.mark.parametrize(
    "given",
    [
        *(
            {"base_url": url}
            for url in (
                "x.test",
                "ftp://x.test",
                "http://x.test?a",
                "http://hush@x.test",
                "http://x.test:0",
                "http://[",
            )
        ),
        {"headers": {"Authorization": "hush-hush"}},
        {"headers": {"a b": "c"}},
        {"token": "hush\nhush"},
        {"token": "hush-hush", "user": "me"},
        {"token_header": "a b"},
        {"test_path": "http://other.test/"},
    ],
)
def test_fields_that_cannot_form_a_request_are_rejected(given):
    found = refused({"base_url": "https://x.test/v1"} | given, None, "http", http_type.DESCRIPTION.schema)
    assert list(found) == list(given)[:1]


NAMES = {
    "db.test": ["10.0.0.5"],
    "far.test": ["203.0.113.7"],
    "both.test": ["203.0.113.7", "10.0.0.5"],
    "link.test": ["fe80::1"],
}
SHOP = DecryptedConnection(
    "acme", "shop", "db", {"brokers": "far.test:1,DB.test:5432"}, allowed=("db.test:5432", "link.test:1")
)


async def lookup(host, port):
    if host not in NAMES:
        raise OSError
    return NAMES[host]


async def test_an_allowlist_entry_permits_one_private_host_and_port():
    reaching = ConnectionEgressPolicy(Settings(), (), lookup)
    assert await reaching.addresses(SHOP, "DB.test.", 5432) == ["10.0.0.5"]
    assert await reaching.addresses(SHOP, "far.test", 1)
    for host, port, said, field in (
        (
            "db.test",
            22,
            transcribed("THAIYYAL_TENANT=acme thaiyyal-node connections allow shop db.test:22"),
            "brokers",
        ),
        ("both.test", 5432, transcribed("allow shop both.test:5432"), ""),
        ("link.test", 1, transcribed(), ""),
        ("/a/socket", 1, transcribed(), ""),
        ("none.test", 1, transcribed(), ""),
    ):
        with pytest.raises(HostFailed, check=said) as caught:
            await reaching.addresses(SHOP, host, port)
        assert caught.value.field == field
    with pytest.raises(HostFailed, match="allowlist"):
        await ConnectionEgressPolicy(Settings(allowed_domains=("far.test",)), (), lookup).addresses(
            SHOP, "db.test", 5432
        )


def test_an_allowed_folder_excludes_the_nodes_files_and_symlink_targets_outside_it(tmp_path):
    (tmp_path / "a/node").mkdir(parents=True)
    (tmp_path / "a/out").symlink_to(tmp_path / "b")
    (tmp_path / "a/in").symlink_to(tmp_path / "a/node")
    reaching, stock = (
        ConnectionEgressPolicy(Settings(), [f"{tmp_path}/a/node"]),
        replace(SHOP, allowed=(f"{tmp_path}/a",)),
    )
    assert reaching.path(stock, f"{tmp_path}/a/./x.db") == f"{tmp_path}/a/x.db"
    for path, said in (
        ("a/node/live.db", transcribed()),
        ("a/in/live.db", transcribed()),
        ("a/steps.py", transcribed()),
        ("a/out/x.db", transcribed(f"allow shop {tmp_path}/b`")),
        ("a/../ab/x.db", transcribed(f"allow shop {tmp_path}/ab`")),
    ):
        with pytest.raises(HostFailed, check=said):
            reaching.path(stock, f"{tmp_path}/{path}")


def test_allowlist_entries_are_normalized():
    assert [normalize_allowlist_entry(each) for each in ("DB.test.:1", "/data//a/")] == [
        "db.test:1",
        "/data/a",
    ]
    for text in ("db.test", "*.test:1", "data/a", "/", "/data/../etc", "[fe80::1]:1", "http://db.test:1"):
        with pytest.raises(ValueError, match=r"\w"):
            normalize_allowlist_entry(text)
