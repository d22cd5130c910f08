"""Tests that every step result of the example workflows has a correct lineage."""

import json
from pathlib import Path

import pytest

from examples.services import Services
from node.coordinator.run import commands as c
from node.features.debugging.recordings.lineage.clues import name_of
from node.language import codec
from node.language.steps.base import NamedClient, StepType
from node.language.v2.lineage.traces import keys_of
from tests.unit.debugging.lineage.rig import INCOMPLETE, LineageRig

EXAMPLES = Path(__file__).parents[4] / "examples"
NAMES = sorted(path.stem for path in EXAMPLES.glob("*.json") if path.stem != "clients")
SIGNALS = {
    "incident": ("taken", "ann@example.com"),
    "onboarding": ("approval:head", {"approved": True, "by": "hanna"}),
    "quality_gate": ("approval:steward", {"approved": True, "by": "sam"}),
}
ENDS = {"input", "signal", "answer", "python", "constant", "runtime", "error"}


def read(*path):
    return json.loads(EXAMPLES.joinpath(*path).read_text())


def leaves(value, path):
    inner = [leaf for key in keys_of(value) for leaf in leaves(value[key], (*path, key))]
    return inner or [path]


async def tables(step, asked):
    return {"columns": [{"name": "workflow"}], "rows": [["order"]], "complete_until": 1, "gaps": []}


MADE = {"picture": "AAAA", "width": 1.0, "height": 1.0}
PYTHON = {
    name: StepType(name, (), "pure", lambda *_, made=made: made, needs_data=False)
    for name, made in (("resize_picture", MADE), ("pick_sentences", "A sentence."))
}
"""Mock step types. Their results do not matter here, and the real ones would stay registered for all tests."""


@pytest.mark.parametrize("name", NAMES)
async def test_the_lineage_of_every_result_leaf_ends_at_a_known_source(name):
    clients = {name: NamedClient(each["base_url"]) for name, each in read("clients.json").items()}
    with Services(0) as services:
        runs = LineageRig(services.take, step_types=PYTHON, http_clients=clients, ask_tables=tables)
        runs.register(read("etl.json"), id="etl")
        runs.begin(read(f"{name}.json"), **read("inputs", f"{name}.json"))
        if name in SIGNALS:
            runs.send(*SIGNALS[name])
        await runs.rest()
        services.gone.clear()
        for letter in list(runs.state.deadletters.of_execution("x")):
            runs.do(c.RedriveDeadLettersCommand([letter.number]))
        await runs.run()
    assert runs.x().status == "completed", runs.x().error

    for id in runs.ended:
        for result in runs.reading.timeline(id).results:
            for path in leaves(codec.decode(result.value), ("node", result.step)):
                lines = runs.lines(name_of(path), id, at=result.seq, path=result.path)
                parents = {line.parent for line in lines}
                ends = [
                    each for at, each in enumerate(lines) if not (at in parents or each.more or each.again)
                ]
                assert {line.kind for line in ends} <= ENDS, (path, ends)
                assert not any(INCOMPLETE in line.text for line in lines), path
