import pytest

from thaiyyal import step_types
from thaiyyal.workflows import declarations


@pytest.fixture(autouse=True)
def own_registries(monkeypatch):
    """Remove the steps and workflows of each test from the process afterwards."""
    monkeypatch.setattr(step_types, "_registered", {})
    monkeypatch.setattr(declarations, "_registered", {})
