"""Tests that the statistics in docs/reference/importers.md are up to date."""

from __future__ import annotations

import pytest

from tests.importers.page import PAGE, page

pytestmark = pytest.mark.also_in("importers")


def test_the_page_is_up_to_date():
    try:
        written = page()
    except FileNotFoundError as error:
        pytest.skip(f"the files of an engine are not there: {error}")
    assert PAGE.read_text() == written, "run `python -m tests.importers.page`"
