"""Tests that an execution stays within its recorded budget; see tests/cost.py."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cost import excess, measure, recorded

pytestmark = pytest.mark.smoke


async def test_an_execution_costs_no_more_calls_entries_and_bytes_than_its_budget(tmp_path: Path) -> None:
    budget = recorded()
    costs = await measure(tmp_path, budget)
    assert costs.keys() == budget.keys()
    assert all(cost.runner_calls and cost.ingester_calls for cost in costs.values())
    assert [text for name, cost in costs.items() if (text := excess(name, cost, budget[name]))] == []
