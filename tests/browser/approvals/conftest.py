"""Fixtures for the tests of approvals."""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Any

import pytest

from tests.browser.conftest import Scene
from tests.browser.support.office import Office


@pytest.fixture
def office(browser: Any, studio: Scene) -> Iterator[Office]:
    office = Office(browser, studio, f"office-{os.urandom(4).hex()}")
    yield office
    office.close()
