"""Runs the same programs on Thaiyyal, DBOS and Temporal, and compares their results and effects.

All engines must match the outcome in `scenarios.py`, except for the differences by design that it lists.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from tests.process.code import peers
from tests.process.code.driver import Outcome, expected_outcome, run_programs
from tests.process.code.scenarios import SCENARIOS
from tests.process.code.service import Service, running_service
from tests.process.code.thaiyyal_engine import thaiyyal

pytestmark = [pytest.mark.shard("code-peers"), pytest.mark.needs("dbos", "temporal")]

ENGINES = {"thaiyyal": thaiyyal, "dbos": peers.dbos, "temporal": peers.temporal}
Run = tuple[str, Service, dict[str, Outcome]]


@pytest.fixture(scope="module", params=ENGINES)
def run(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Run:
    async def run_all(name: str, folder: Path) -> Run:
        async with running_service(SCENARIOS) as service, ENGINES[name](folder) as engine:
            return name, service, await run_programs(engine, service)

    return asyncio.run(run_all(request.param, tmp_path_factory.mktemp(request.param)))


@pytest.mark.parametrize("program", SCENARIOS)
def test_a_program_has_the_same_result_effects_and_attempts_on_each_engine(run: Run, program: str):
    engine, service, outcomes = run
    scenario, calls = SCENARIOS[program], service.accounts[program].calls.values()
    assert outcomes[program] == expected_outcome(scenario, engine)
    assert {call.what: call.arrivals for call in calls if call.arrivals > 1} == scenario.attempts


def test_at_least_twenty_programs_have_no_difference_between_the_engines():
    assert sum(not scenario.differences for scenario in SCENARIOS.values()) >= 20
