"""The current code opens the data directories and backups of every stored format. See tests/data/releases."""

from __future__ import annotations

import os
from contextlib import contextmanager
from datetime import datetime

import pytest

from benchmarks.history import versions
from node.coordinator.state.feature_levels import LEVEL
from tests.stored_data import checks, functions, samples
from tests.stored_data.contents import CONTENTS, level_of, partitions
from tests.support.nodes import fork_server
from tests.support.nodes.node_process import PatchedNode
from tests.support.nodes.partitions import partition_view
from tests.support.rigs.releases_rig import workflow_returning
from tests.support.samples.planted_faults import running_services
from tests.waiting import DEADLINE_S, eventually

pytestmark = [pytest.mark.also_in("old-sqlite"), pytest.mark.smoke, pytest.mark.timeout(300)]

LEVELS = list(versions())


@contextmanager
def opened(folder, level, *, data="data", now=samples.OPENED_AT, has_partitions=True):
    with running_services(folder) as (_, options):
        options += samples.node_options(folder, level)
        node = PatchedNode(folder / data, *options, env={"LOGNAME": samples.USER})
        node.patch = samples.clock_code(now)
        try:
            node.start()
            eventually(lambda: level_of(node) == LEVEL, what="the current feature level")
            if level in CONTENTS[partitions] and has_partitions:
                eventually(
                    lambda: partition_view(node, "second").get("feature_level") == LEVEL,
                    what="the current feature level in the second partition",
                )
            with node.client() as client:
                created = datetime.fromisoformat(client.start(workflow_returning(1)).raw["created_at"])
                assert abs(created.timestamp() - now) < 600, "clock.py missed the cluster clock"
                yield node, client
        finally:
            node.kill()


def test_every_released_feature_level_has_a_sample():
    """The newest level gets its sample when it is released, because its formats may change until then."""
    assert LEVELS == [1, 19, 20]
    assert LEVEL - max(LEVELS) in (0, 1)


@pytest.mark.parametrize("level", LEVELS)
def test_a_data_directory_opens_and_its_work_continues(tmp_path, level):
    expected = samples.unpack(level, tmp_path)
    assert expected["commit"] == versions()[level].commit
    holders = {
        store.__name__: [each for each in LEVELS if each in levels] for store, levels in CONTENTS.items()
    }
    assert holders.keys() == {*checks.CHECKS, "backup"}
    with opened(tmp_path, level) as (node, client):
        assert node.request("GET", "/v1/cluster")["cluster_id"] == expected["executions"]["cluster_id"]
        for name, check in checks.CHECKS.items():
            if level in holders[name]:
                check(node, client, expected[name])


@pytest.mark.parametrize("level", LEVELS)
def test_a_backup_is_restored(tmp_path, level):
    expected = samples.unpack(level, tmp_path)
    script = tmp_path / "restore.py"
    script.write_text(f"{samples.clock_code(samples.OPENED_AT)}from cli.main import main\nmain()\n")
    arguments = [
        "cluster",
        "restore",
        str(tmp_path / expected["backup"]),
        "--data-dir",
        str(tmp_path / "restored"),
    ]
    assert (
        fork_server.start_script(script, arguments, env=os.environ, streams=(0, 1, 2)).wait(DEADLINE_S) == 0
    )
    with opened(tmp_path, level, data="restored") as (node, client):
        for token in client.access.tokens():  # The checks log in with the tokens of the backup.
            if token.suspended:
                client.access.confirm_token(token.id)
        paused = eventually(
            lambda: (found := client.cluster.pause_status()).unavailable_partitions == () and found
        )
        assert len(paused.paused) == len(client.partitions.list())
        assert client.cluster.resume(repeat_writes=True).paused == ()
        for name in (
            "audit",
            "executions",
            "special_values",
            "personal_data",
            "sleeping_execution",
            "partitions",
        ):
            if name in expected:
                checks.CHECKS[name](node, client, expected[name])


def test_functions_with_typed_values_continue_replay_and_move_to_a_new_deployment(tmp_path):
    ids = samples.unpack(20, tmp_path, "functions")["store"]
    with opened(tmp_path, 20, has_partitions=False) as (node, client):
        functions.check(node, client, ids, tmp_path)


@pytest.mark.parametrize("level", LEVELS)
def test_executions_continue_after_five_years_offline(tmp_path, level):
    id = samples.unpack(level, tmp_path)["executions"]["waiting"][0]
    with opened(tmp_path, level, now=samples.WRITTEN_AT + 5 * 365 * 86_400) as (node, client):
        node.wait_event("security.certificate_revived")
        client.signal(id, "approval")
        assert checks.output_of(client, id) == 10
