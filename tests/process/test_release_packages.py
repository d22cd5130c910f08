"""A package, a connection and a trigger that a release has stored go on under this code."""

from __future__ import annotations

import shutil

import pytest

from tests.marked import flow, node_options, step
from tests.node_process import NodeProcess
from tests.process.test_triggers import LINES, ended, lines
from tests.process.test_upgrade import VERSIONS, WHEELS, first_and_newest, upgrade, version
from tests.process.test_upgrade import release as release
from tests.wheels import make_wheel

pytestmark = pytest.mark.timeout(180)

SAFE = """
from thaiyyal import Connection, Secret, step_type

class Safe(Connection):
    word: Secret

@step_type("lines.times", effect="read")
async def times(*, n: int, connection: Safe) -> int:
    return n * len(connection.word)
"""
TIMES = flow(step("a", "lines.times", n="{{ inputs.n }}", connection="safe"))


@pytest.mark.parametrize(
    "release", first_and_newest(WHEELS[VERSIONS.index("0.13.0") :]), ids=version, indirect=True
)
def test_a_trigger_goes_on_from_its_position_with_its_package_and_its_secret(tmp_path, release):
    node = release.run(NodeProcess(tmp_path / "data", *node_options(tmp_path))).start()
    messages = [{"n": 1}]
    try:
        with node.client() as client:
            client.packages.add([make_wheel(tmp_path, "lines", LINES + SAFE)])
            client.connections.set("safe", {"word": "sesame-ten"}, type="safe")
            client.register_workflow(TIMES, workflow_id="times")
            client.schedules.put("each", {"workflow": "times", "when": lines(tmp_path / "in", *messages)})
            ended(client, "each", 1)
        for is_unpacked_anew in (False, True):
            node.kill()
            if is_unpacked_anew:
                shutil.rmtree(node.data_dir / "packages")
            messages.append({"n": len(messages) + 1})
            lines(tmp_path / "in", *messages)
            with upgrade(node).start().client() as client:
                runs = [client.get(line.execution_id) for line in ended(client, "each", len(messages))]
            assert [run.final_output for run in runs] == [each["n"] * 10 for each in messages]
    finally:
        node.kill()
