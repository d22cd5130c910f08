"""Tests canary releases through the CLI on three nodes, across a failover."""

import json

import pytest

from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import node, run_cli
from tests.support.rigs.releases_rig import FAILS, HANGS, STICKS, workflow_returning
from tests.transcripts import transcribed
from tests.waiting import eventually
from thaiyyal.client import Start

pytestmark = pytest.mark.timeout(180)

# A delay does not count as latency, so this version is slow because its queue is paused.
QUEUED = {
    **workflow_returning(2),
    "nodes": [{**workflow_returning(2)["nodes"][0], "policy": {"queue": "paused"}}],
}
NEW = {
    "fails": FAILS,
    "sticks": STICKS,
    "hangs": QUEUED,
    "good": workflow_returning(2),
    "idle": workflow_returning(2),
}


def test_bad_releases_roll_back_automatically_across_a_failover(tmp_path):
    def command(*arguments, status=0):
        done = run_cli(*arguments, node=cluster.alive()[-1])
        assert done.returncode == status, done.stderr
        return done.stdout + done.stderr

    def json_of(*arguments):
        return json.JSONDecoder().raw_decode(command(*arguments, "--json"))[0]  # Ignores standard error.

    def start(id, count):
        return client.batch([Start(workflow_id=id)] * count, wait_s=20 if id in ("good", "fails") else 0)

    def release(id):
        return client.releases.labels(id).release

    with running_cluster(tmp_path, options=("--slots", "1")) as cluster, cluster.client() as client:
        for id, payload in NEW.items():
            client.register_workflow(workflow_returning(1), workflow_id=id)
            (tmp_path / "new.json").write_text(json.dumps(payload))
            staged = json_of("workflows", "register", str(tmp_path / "new.json"), "--id", id, "--stage")
            assert (staged["id"], staged["version"]) == (id, 2)
            command("workflows", "release", f"{id}@2", "--steps", "50%,100%", "--every", "1s")
        pinned = json_of("run", "--id", "good@2", "-i", "customer=test")
        assert (pinned["workflow_id"], pinned["workflow_version"]) == ("good", 2)
        assert "data.expression" in command("workflows", "diff", "good", "good@2")
        unplaced = command("workflows", "register", str(tmp_path / "new.json"), "--on", "code=7")
        assert unplaced == transcribed("--labels code=7")
        (folder := tmp_path / "workflows").mkdir()
        (folder / "filed.json").write_text(json.dumps(workflow_returning(1)))
        client.delete_workflow("new")
        command("plan", str(folder), "--check", status=1)
        command("apply", str(folder))
        command("plan", str(folder), "--check")
        command("cluster", "queues", "pause", "paused")
        start("hangs", 60), start("good", 20), start("fails", 2), start("sticks", 2)
        before = release("good")
        assert before.old.analyzed + before.new.analyzed == 20

        leader = cluster.leader()
        leader.kill()
        assert (release("good").old, release("good").new) == (before.old, before.new)
        for id in ("fails", "sticks", "good"):
            start(id, 120)
        for id, kind in (("fails", "failed"), ("sticks", "dead_letters"), ("hangs", "slow")):
            eventually(
                lambda id=id: release(id).status == "turned_back", what=f"{id} turns back", every_s=0.3
            )
            assert getattr(release(id).new, kind) == release(id).new.analyzed > 0
            assert {x.workflow_version for x in start(id, 20)} == {1}
        eventually(lambda: release("good").status == "completed", what="good completes")
        assert {x.final_output for x in start("good", 20)} == {2}
        idle = release("idle")
        assert (idle.status, idle.step, idle.new.analyzed, idle.new.running) == ("running", 0, 0, 0)
        summary, _moves = command("workflows", "labels", "idle").split("\n\n")
        assert summary == transcribed(idle.waits_for)

        rolled_back = command("workflows", "rollback", "good", "--reason", "wrong\x1b[2J tax")
        assert rolled_back == transcribed("good@live", 1, 2)
        assert "wrong [2J tax" in command("workflows", "labels", "good")
        log = command("audit", "list", "--target", "good")
        assert [log.count(action) for action in ("releaseWorkflow", "judgeRelease", "rollBackWorkflow")] == [
            1,
            2,
            1,
        ]


@pytest.mark.smoke
def test_canary_counts_and_pending_executions_survive_a_restart_and_a_restore(tmp_path):
    with running_cluster(tmp_path, voters=1, options=("--slots", "1")) as cluster, cluster.client() as client:
        client.register_workflow(workflow_returning(1), workflow_id="order")
        client.register_workflow(HANGS, workflow_id="order", stage=True)
        client.releases.release("order@2")
        ids = [x.id for x in client.batch([Start(workflow_id="order")] * 15)]
        client.terminate(ids.pop())
        [only] = cluster.alive()
        assert only.stop() == 0
        only.start()
        assert run_cli("cluster", "backup", str(tmp_path / "copy"), node=only).returncode == 0
    assert (
        run_cli(
            "cluster", "restore", str(tmp_path / "copy"), "--data-dir", str(tmp_path / "again")
        ).returncode
        == 0
    )
    with node(tmp_path / "again") as restored, restored.client() as client:
        new = client.releases.labels("order").release.new
        assert (new.terminated, new.running) == (1, 14)
        client.cluster.resume(repeat_writes=True)
        for id in ids:
            client.terminate(id)
        eventually(lambda: client.releases.labels("order").running is None, what="it turns back")
