"""The generated modules of the client follow the node's OpenAPI document."""

from __future__ import annotations

import json
import pickle
from dataclasses import is_dataclass
from importlib import import_module
from typing import get_type_hints
from unittest.mock import AsyncMock

import pytest

from thaiyyal.api.cluster import ClusterCalls
from thaiyyal.api.partitions import Tenant, TenantCalls
from tools.client.document import SNAPSHOT, Document, OverlayError
from tools.client.files import generate, read_generated
from tools.client.methods import render_method
from tools.client.overlay import Method, Result, read_overlays
from tools.client.results import render_result
from tools.client.snapshot import snapshot_text


def test_the_snapshot_is_up_to_date() -> None:
    is_current = SNAPSHOT.read_text("utf-8") == snapshot_text()
    assert is_current, "tools/client/openapi.json is out of date. Run `python -m tools.client --snapshot`."


def test_the_generated_files_are_up_to_date() -> None:
    stale = sorted({file.name for file, _ in generate().items() ^ read_generated().items()})
    assert not stale, "The generated client is out of date. Run `python -m tools.client`."


def test_each_result_class_is_in_its_hand_written_module_and_has_resolvable_types() -> None:
    for overlay in read_overlays():
        for name, result in overlay.results.items():
            kind = getattr(import_module(overlay.module), result.subclass or name)
            assert is_dataclass(kind)
            assert get_type_hints(kind)


def test_a_name_that_the_document_lacks_is_an_error() -> None:
    document = Document(json.loads(SNAPSHOT.read_bytes()), [])
    with pytest.raises(OverlayError, match="colour"):
        render_result("Tenant", Result(schema="Tenant", fields=["colour"]), document)
    with pytest.raises(OverlayError, match="colour"):
        render_method("list", Method(operation="GET /v1/tenants", parameters="colour"), document, set())
    with pytest.raises(OverlayError, match="/v1/colours"):
        render_method("list", Method(operation="GET /v1/colours"), document, set())


async def test_a_method_quotes_its_path_and_sends_a_consent_only_if_it_is_given() -> None:
    connection = AsyncMock()
    await ClusterCalls(connection).remove("a/b", force=True)
    connection.call.assert_awaited_once_with(
        "DELETE", "/v1/cluster/members/a%2Fb", query={"force": "1"}, repeatable=False
    )


async def test_a_method_returns_the_hand_written_subclass_of_its_result() -> None:
    connection = AsyncMock()
    connection.call.return_value = {
        "tenants": [{"tenant": "a", "partition": "eu", "epoch": 1}],
        "cursor": "a",
    }
    [tenant], cursor = await TenantCalls(connection).list()
    assert (tenant, tenant.is_moving, cursor) == (Tenant("a", "eu", 1, None), False, "a")
    assert pickle.loads(pickle.dumps(tenant)) == tenant
