"""The leader starts the timer of a constant `delay` itself, and sends a task for any other."""

import pytest

from node.coordinator.leader.scheduling.dispatcher import Dispatcher
from tests.support.nodes.embedded_node import embedded_node
from tests.support.rigs.classified_data import flow, step

ONE = step("one", "number", value=1)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """Yield a private node, because a quota, breakpoint or paused queue of any tenant makes delays take a task."""
    with embedded_node(tmp_path_factory.mktemp("delays")) as running:
        yield running


@pytest.fixture
def tasks(monkeypatch):
    """Record the execution ID of each task that is sent to a worker."""
    sent, frame = [], Dispatcher.frame

    def recording(self, ready, now):
        sent.append(ready.execution.id)
        return frame(self, ready, now)

    monkeypatch.setattr(Dispatcher, "frame", recording)
    return sent


@pytest.mark.parametrize(
    ("duration", "count"), [("20ms", 2), (0.02, 2), ("{{ input * 0.02 }}", 3), ("0s", 2)]
)
def test_only_a_computed_delay_needs_a_task_to_start(node, tasks, duration, count):
    workflow = flow(ONE, step("wait", "delay", duration=duration))
    with node.client() as client:
        ended = client.wait(client.start(workflow | {"edges": [{"source": "one", "target": "wait"}]}).id)
    assert (ended.status, ended.final_output["value"]) == ("completed", 1)
    assert ended.duration_s >= (0 if duration == "0s" else 0.02)
    assert tasks.count(ended.id) == count


def test_the_first_step_of_an_execution_always_gets_a_task(node, tasks):
    with node.client() as client:
        ended = client.wait(client.start(flow(step("wait", "delay", duration="1ms"))).id)
    assert tasks.count(ended.id) == 2
