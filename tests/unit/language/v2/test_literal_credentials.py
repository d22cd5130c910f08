"""A credential that is written out in an `http` step is refused, and the error does not repeat it."""

from __future__ import annotations

import pytest

from node.features.importers.converters.credentials import replace_credentials
from node.language.analysis.mistakes import find_mistakes
from node.language.definition import ValidationIssue
from node.language.loading.loader import load
from node.language.plan import compile_plan

KEY = "LITERALaaaabbbbccccdddd"


def mistakes(field: str, name: str, value: str) -> list[ValidationIssue]:
    step = {"id": "a", "type": "http", "data": {"url": "https://shop.example", field: {name: value}}}
    return find_mistakes(compile_plan(load({"language": 2, "nodes": [step]})))


@pytest.mark.parametrize(
    ("field", "name", "value"),
    [
        ("headers", "Authorization", f"Bearer {KEY}"),
        ("headers", "X-Api-Key", KEY),
        ("headers", "PRIVATE-TOKEN", KEY),
        ("query", "client_secret", KEY),
        ("query", "password", KEY),
    ],
)
def test_a_literal_credential_is_refused_and_an_import_has_none(field: str, name: str, value: str) -> None:
    [found] = mistakes(field, name, value)
    assert found.path == f"nodes[0].data.{field}.{name}"
    assert ("{{ secrets.NAME }}" in found.message, KEY in found.message) == (True, False)
    assert not mistakes(field, name, replace_credentials(lambda *_: "{{ secrets.KEY }}", name, value))


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("Authorization", "Bearer {{ secrets.BILLING_TOKEN }}"),
        ("Authorization", "Bearer anonymous"),
        ("X-Api-Key", "YOUR_API_KEY_GOES_HERE"),
        ("X-Api-Key", f'{{{{ "{KEY}" }}}}'),
        ("Idempotency-Key", KEY),
        ("Cookie", f"consent={KEY}"),
    ],
)
def test_other_headers_are_accepted(name: str, value: str) -> None:
    assert not mistakes("headers", name, value)
