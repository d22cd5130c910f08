"""Trusted documents in the replicated state."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from node.coordinator.state.refusal import Refusal
from node.features import schema
from node.features.graphql import state
from node.features.graphql.state import DOCUMENTS, DeleteDocument, PutDocument, id_of


@pytest.fixture
def at() -> SimpleNamespace:
    return SimpleNamespace(state=schema().state(), now=5.0)


def test_storing_a_document_again_retains_its_creator_and_updates_its_name(at) -> None:
    PutDocument("t", "{ a }", "a.graphql", "ann").apply(at)
    at.now = 9.0
    assert PutDocument("t", "{ a }", "", "bo").apply(at) == state.TrustedDocument(
        "{ a }", "a.graphql", 5.0, "ann"
    )
    assert PutDocument("t", "{ a }", "b.graphql", "bo").apply(at).name == "b.graphql"
    with pytest.raises(Refusal):
        DeleteDocument("other", id_of("{ a }")).apply(at)


@pytest.mark.parametrize(
    ("limit", "fit", "size"), [("documents_max", 1000, 8), ("documents_bytes_max", 128, 64 * 1024)]
)
def test_documents_are_limited_per_tenant(at, limit: str, fit: int, size: int) -> None:
    def put(tenant: str, number: int) -> None:
        PutDocument(tenant, str(number).ljust(size), "", "ann").apply(at)

    for number in (*range(fit), 0):
        put("t", number)
    with pytest.raises(Refusal) as refused:
        put("t", fit)
    assert refused.value.limit == limit
    put("other", fit)
    DeleteDocument("t", id_of("0".ljust(size))).apply(at)
    put("t", fit)
    DOCUMENTS.of(at.state).check_invariants()
