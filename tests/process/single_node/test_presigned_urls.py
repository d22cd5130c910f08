"""Tests `http` steps with presigned URLs of a real object store, which returns 403 if any character changes."""

from __future__ import annotations

import re
from base64 import b64encode
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import pytest

from tests.support.nodes.node_process import NodeProcess, node
from tests.support.servers.s3_store import WEED, presigned_url, s3_store

pytestmark = [
    pytest.mark.timeout(240),
    pytest.mark.skipif(
        WEED is None,
        reason="weed is not installed (conda-forge: micromamba create -p DIR -c conda-forge seaweedfs)",
    ),
]

PNG = bytes.fromhex("89504e470d0a1a0a0000000d49484452") + bytes(range(256))
NAME = "shop/it's a+b/100% ü~(1)&=.txt"


def run_http_step(running: NodeProcess, level: int, *, inputs: Any = None, **data: Any) -> Any:
    """Run one `http` step and return the finished execution."""
    workflow = {"language": level, "nodes": [{"id": "ask", "type": "http", "data": data}], "edges": []}
    return running.request(
        "POST", "/v1/executions", {"workflow": workflow, "inputs": inputs or {}, "wait_s": 30}
    )


def test_an_object_is_uploaded_and_downloaded_with_presigned_urls(tmp_path: Path) -> None:
    options = ("--allow-http", "--allow-localhost")
    with s3_store(tmp_path / "store") as store, node(tmp_path / "n", *options) as running:
        assert (
            run_http_step(running, 2, method="PUT", url=presigned_url("PUT", store, "shop"))["status"]
            == "completed"
        )
        for slash in ("/", "%2F"):
            text = f"wörds behind {slash}"
            put = run_http_step(
                running, 2, method="PUT", url=presigned_url("PUT", store, NAME, slash=slash), body=text
            )
            assert put["status"] == "completed", put
            for level in (1, 2):
                got = run_http_step(running, level, url=presigned_url("GET", store, NAME, slash=slash))
                assert got["final_output"] == text, got
        picture = {"$bytes": b64encode(PNG).decode(), "type": "image/png"}
        address = presigned_url("PUT", store, "shop/logo.png")
        put = run_http_step(
            running, 2, method="PUT", url=address, body="{{ inputs.picture }}", inputs={"picture": picture}
        )
        assert put["status"] == "completed", put
        with urlopen(presigned_url("GET", store, "shop/logo.png")) as stored:
            assert (stored.read(), stored.headers["Content-Type"]) == (PNG, "image/png")
        assert (
            run_http_step(running, 2, url=presigned_url("GET", store, "shop/logo.png"))["final_output"]
            == picture
        )
        refused = run_http_step(
            running, 2, url=presigned_url("GET", store, NAME).replace("Signature=", "Signature=0")
        )
        assert re.search(r" 403\b", refused["error"]["message"])
