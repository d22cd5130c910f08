"""A payload is retained as long as the history of its execution, also if that ended before the upgrade."""

from __future__ import annotations

import pytest

from node.coordinator.run import commands as c
from node.coordinator.settings import Settings, with_limits
from node.schema.feature_levels import LEVEL_0_23, LEVEL_0_24
from node.values.references import manifest_of
from tests.unit.coordinator.plans import Machine, chain, done, start

DAY_S = 86_400.0
PLAN, MANIFEST = chain(1), manifest_of([b"large"])


def is_stored_after(machine: Machine, days: float) -> bool:
    machine.now += days * DAY_S
    machine.do(c.DropPayloads([MANIFEST.reference.hash]))
    return MANIFEST.reference.hash in machine.state.payloads.rows


@pytest.mark.parametrize("level", [LEVEL_0_23, LEVEL_0_24])
@pytest.mark.parametrize(("limits", "days"), [({}, 30), ({"history_keep_s": str(90 * DAY_S)}, 90)])
def test_a_payload_expires_with_the_history_of_its_execution(
    level: int, limits: dict[str, str], days: int
) -> None:
    machine, settings = Machine(PLAN), with_limits(Settings(), limits)
    machine.do(c.RaiseLevel(level))
    machine.do(c.Configure(settings.limits.at_level(level)))
    machine.do(c.PinPayload(MANIFEST.size, MANIFEST.head, b"".join(MANIFEST.chunks), 60.0))
    machine.do(c.PayloadStored(MANIFEST.reference.hash, 60.0))
    machine.do(start(PLAN, id="x", context=MANIFEST.reference.encoded()))
    machine.report(machine.state.executions["x"], 0, done(PLAN, 0))
    assert is_stored_after(machine, 6)
    machine.do(c.RaiseLevel(LEVEL_0_24))
    machine.do(c.Configure(settings.limits.at_level(LEVEL_0_24)))
    assert is_stored_after(machine, days - 6.1)
    assert not is_stored_after(machine, 0.2)
    assert settings.recordings_keep_s == days * DAY_S


def test_an_operator_can_change_the_capacity_of_the_payload_store() -> None:
    payloads = with_limits(
        Settings(), {"payloads_bytes_max": "1000", "payloads_count_max": "7"}
    ).limits.payloads
    assert (payloads.bytes_max, payloads.count_max) == (1000, 7)
