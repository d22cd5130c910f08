"""Runs the same programs on Thaiyyal, DBOS and Temporal, and compares their results and effects.

All engines must match the outcome of each scenario, except for the differences by design that it lists.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from tests.process.code import peers
from tests.process.code.driver import Outcome, expected_outcome, run_programs
from tests.process.code.handler_scenarios import HANDLER_SCENARIOS
from tests.process.code.scenarios import SCENARIOS
from tests.process.code.service import Service, running_service
from tests.process.code.thaiyyal_engine import thaiyyal

pytestmark = [pytest.mark.shard("code-peers"), pytest.mark.needs("dbos", "temporal")]

ENGINES = {"thaiyyal": thaiyyal, "temporal": peers.temporal, "dbos": peers.dbos}
PROGRAMS = {name: SCENARIOS | ({} if name == "dbos" else HANDLER_SCENARIOS) for name in ENGINES}
Run = tuple[str, Service, dict[str, Outcome]]


@pytest.fixture(scope="module", params=ENGINES)
def run(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Run:
    async def run_all(name: str, folder: Path) -> Run:
        async with running_service(PROGRAMS[name]) as service, ENGINES[name](folder) as engine:
            return name, service, await run_programs(engine, service)

    return asyncio.run(run_all(request.param, tmp_path_factory.mktemp(request.param)))


@pytest.mark.parametrize("program", SCENARIOS)
def test_a_program_has_the_same_result_effects_and_attempts_on_each_engine(run: Run, program: str):
    check_program(*run, program)


@pytest.mark.parametrize("program", HANDLER_SCENARIOS)
@pytest.mark.parametrize("run", ["thaiyyal", "temporal"], indirect=True, scope="module")
def test_a_program_with_handlers_or_patches_has_the_same_outcome_on_temporal(run: Run, program: str):
    check_program(*run, program)


def check_program(engine: str, service: Service, outcomes: dict[str, Outcome], program: str) -> None:
    scenario, calls = PROGRAMS[engine][program], service.accounts[program].calls.values()
    assert outcomes[program] == expected_outcome(scenario, engine)
    assert {call.what: call.arrivals for call in calls if call.arrivals > 1} == scenario.attempts


def test_at_least_twenty_programs_have_no_difference_between_the_engines():
    assert sum(not scenario.differences for scenario in SCENARIOS.values()) >= 20
