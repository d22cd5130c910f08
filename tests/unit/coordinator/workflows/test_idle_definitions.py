"""Unused inline definitions are retained for a limited time and up to a limited count."""

from __future__ import annotations

import asyncio

from node.coordinator.run.commands import DropDefinitions
from node.coordinator.settings import Settings
from tests.unit.coordinator.plans import chain
from tests.unit.coordinator.rig import running, settle
from tests.waiting import until

ONE, TWO = chain(1), chain(2)


async def test_idle_definitions_are_dropped_and_stored_again_when_needed(tmp_path):
    async with running(tmp_path, {"plan": ONE}, settings=Settings(definition_keep_s=0.0)) as rig:
        await rig.run()
        rig.engine.leader.definition_cleaner.drop_idle_definitions()
        await asyncio.sleep(0.01)
        rig.engine.leader.definition_cleaner.drop_idle_definitions()
        start = asyncio.ensure_future(rig.run())  # while the drop is in flight
        assert (await start).status == "completed"
        rig.engine.leader.definition_cleaner.drop_idle_definitions()
        await asyncio.sleep(0.01)
        rig.engine.leader.definition_cleaner.drop_idle_definitions()
        await settle()
        assert rig.engine.stats()["definitions"] == 0
        view = await rig.run()
        assert view.status == "completed"
        assert await rig.engine.definitions.fetch_plan(ONE.hash) == b'"plan"'


async def test_the_longest_idle_definitions_are_dropped_first(tmp_path):
    plans = {"old": ONE, "new": TWO, "newest": chain(3)}
    async with running(tmp_path, plans, settings=Settings(definitions_idle_max=2)) as rig:
        for plan in plans:
            await rig.run(plan)
            rig.engine.leader.definition_cleaner.drop_idle_definitions()
            await asyncio.sleep(0.01)
        await settle()
        assert set(rig.engine.replica.state.definitions) == {TWO.hash, chain(3).hash}


async def test_excess_idle_definitions_are_dropped_at_once_even_just_after_startup(tmp_path):
    plans = {str(n): chain(n) for n in range(1, 13)}
    async with running(tmp_path, plans, settings=Settings(definitions_idle_max=4), serve=True) as rig:
        for plan in plans:
            await rig.run(plan)
        await until(lambda: len(rig.engine.replica.state.definitions) <= 4, every_s=0.05)


async def test_idle_definitions_are_dropped_once_while_the_log_is_slow(tmp_path):
    plans = {str(n): chain(n) for n in range(1, 13)}
    async with running(tmp_path, plans, settings=Settings(definitions_idle_max=4), serve=True) as rig:
        proposing, dropped = rig.engine.leader.proposer, []
        submit = proposing.submit

        def heard(command, **more):
            if isinstance(command, DropDefinitions):
                dropped.append(len(command.plans))
            submit(command, **more)

        proposing.submit = heard
        for plan in plans:
            await rig.run(plan)
        rig.log.held = True
        await asyncio.sleep(3.5)
        rig.log.held = False
        rig.log.commit()
        await settle()
        assert (dropped, len(rig.engine.replica.state.definitions)) == ([8], 4)
