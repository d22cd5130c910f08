"""Tests for the clients file, which defines HTTP connections."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from node.language.steps.base import NamedClient
from node.worker.http_steps.clients_file import HttpClientsFileInvalid, read_named_clients
from tests.transcripts import Transcribed, transcribed

SECRET = "s3cret"


def read(folder: Path, content: Any) -> dict[str, NamedClient]:
    path = folder / "clients.json"
    path.write_text(content if isinstance(content, str) else json.dumps(content))
    return read_named_clients(path, {"TOKEN": SECRET, "BAD": "two\nlines"})


def test_headers_are_texts_or_come_from_the_environment(tmp_path: Path) -> None:
    headers = {"Authorization": {"env": "TOKEN", "prefix": "Bearer "}, "X-Team": "shop"}
    clients = read(tmp_path, {"shop": {"base_url": "https://shop.example.com/v1", "headers": headers}})
    assert clients["shop"].base_url == "https://shop.example.com/v1"
    assert clients["shop"].headers == {"Authorization": "Bearer s3cret", "X-Team": "shop"}
    assert SECRET not in repr(clients["shop"])


@pytest.mark.parametrize(
    ("content", "says"),
    [
        ("not json", transcribed()),
        ({"a": {}}, transcribed("base_url")),
        ({"a": {"base_url": "ftp://x"}}, transcribed()),
        ({"a": {"base_url": "https://x/?k=1"}}, transcribed()),
        ({"a": {"base_url": "https://x", "header": {}}}, transcribed("header")),
        ({"a": {"base_url": "https://x", "headers": {"K": {"env": "NONE"}}}}, transcribed()),
        ({"a": {"base_url": "https://x", "headers": {"K": {"env": "BAD"}}}}, transcribed("a.headers.K")),
    ],
)
def test_a_wrong_file_is_refused_with_its_place(tmp_path: Path, content: Any, says: Transcribed) -> None:
    with pytest.raises(HttpClientsFileInvalid) as refused:
        read(tmp_path, content)
    assert str(refused.value) == says
    assert SECRET not in str(refused.value)
