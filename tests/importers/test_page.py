"""Tests that the generated pages about the importers are up to date."""

from __future__ import annotations

import pytest

from tests.importers.page import pages

pytestmark = pytest.mark.also_in("importers")


def test_the_page_is_up_to_date():
    try:
        written = pages()
    except FileNotFoundError as error:
        pytest.skip(f"the files of an engine are not there: {error}")
    for path, text in written.items():
        assert path.read_text() == text, "run `python -m tests.importers.page`"
