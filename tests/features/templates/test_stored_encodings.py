"""Tests that templates which 0.23.0 stored in UTF-16 still open, although new ones are refused."""

from __future__ import annotations

import json

import pytest

from node.features.templates.format.packed import pack_catalogue
from node.features.templates.format.template import read_stored_template
from tests.features.templates.example_templates import chain

WORKFLOW = chain({"id": "a", "type": "expression", "data": {"expression": "1"}})


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def test_a_template_in_utf_16_is_read_only_if_it_is_already_stored(encoding: str) -> None:
    texts = {
        "template.json": '{"title": "Grüße"}',
        "workflow.json": json.dumps(WORKFLOW),
        "README.md": "# Grüße\r\n",
    }
    files = {path: text.encode(encoding) for path, text in texts.items()}
    stored = read_stored_template("hello", files)
    assert (stored.about.title, stored.workflow, stored.readme) == ("Grüße", WORKFLOW, "# Grüße\n")

    contents, _ = pack_catalogue({f"hello/{path}": content for path, content in files.items()})
    assert contents.entries == []
    assert "UTF-16" in contents.left_out["hello"]
