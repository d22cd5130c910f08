"""Tests the cache of rendered steps in time travel responses."""

from __future__ import annotations

import json

from node.api.responses.render import step_object
from node.features.debugging.time_travel import render
from node.features.debugging.time_travel.queries import StateAtEventResponse
from tests.features.workflows.migrations.driver import OWN_SEGMENT, signal, value
from tests.support.rigs.classified_data import flow, step
from tests.unit.debugging.time_travel.scenario import Scenario


async def test_a_rendered_step_is_cached_unless_its_text_could_reveal_a_value() -> None:
    caught = step("no", "fail", message="private"), signal("go")
    scene = Scenario(flow(value("a", "1", OWN_SEGMENT), *caught, edges="a>no no.error>go"))
    scene.start()
    await scene.rest()
    moment = scene.at()
    render._plain_step.cache_clear()
    for _ in range(2):
        written = json.loads(render.state_at_event_json(StateAtEventResponse(moment, [], [])))
        assert written["steps"] == [step_object(each) for each in moment.view.steps]
    kept = render._plain_step.cache_info()
    assert (len(written["steps"]), kept.currsize, kept.hits) == (3, 1, 1)
