"""Checks that the settings table in docs/reference/configuration.md is current."""

from __future__ import annotations

from tools.docs.configuration import DOCUMENT, renewed


def test_the_table_of_settings_is_current() -> None:
    text = DOCUMENT.read_text()
    assert renewed(text) == text, "run: python -m tools.docs.configuration"
