"""Checks that restarts reach incompatible code, and never run the old code again, while leaders are killed."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from string import Template

from tests.process.code.thaiyyal_engine import OPTIONS, deploy
from tests.support.nodes.cluster_load import check_engines, check_logs, kill, restart
from tests.support.nodes.cluster_process import running_cluster
from tests.waiting import DEADLINE_S, eventually

OLD = """
from thaiyyal import workflow

@workflow(policy={"key": "inputs.customer", "restart_version": "live"})
async def subscription(ctx, customer: str, months: int = 0):
    if months:
        return "the old code has run after the restart"
    await ctx.signal("renew")
    ctx.restart(months=1)
    await ctx.signal("note")
"""
# The validator runs while the leader checks a successor. It blocks until the test has killed that leader.
NEW = Template("""
import pathlib, time
from dataclasses import dataclass
from thaiyyal import workflow

@dataclass
class Terms:
    days: int

    def __post_init__(self):
        folder = pathlib.Path("$folder")
        while not (folder / "killed").exists():
            (folder / "checking").touch()
            time.sleep(0.01)

@workflow(policy={"key": "inputs.customer"})
async def subscription(ctx, customer: str, months: int, terms: Terms):
    return [customer, months, terms.days, await ctx.signal("note")]
""")
CUSTOMERS = [f"c{number}" for number in range(20)]


def test_successors_that_wait_for_their_move_reach_the_new_code_after_the_leader_is_killed(tmp_path):
    with (
        running_cluster(tmp_path / "cluster", voters=3, options=OPTIONS) as cluster,
        cluster.client(attempts_max=100, total_max_s=DEADLINE_S) as client,
        ThreadPoolExecutor(len(CUSTOMERS)) as pool,
    ):
        (source := tmp_path / "source").mkdir()
        (file := source / "shop.py").write_text(OLD)
        deploy(cluster.leader(), file)
        ids = [
            client.start(workflow_id="subscription", inputs={"customer": name, "terms": {"days": 30}}).id
            for name in CUSTOMERS
        ]
        for id in ids:
            client.signal(id, "note", id)
        file.write_text(NEW.substitute(folder=tmp_path))
        deploy(cluster.leader(), file)

        list(pool.map(lambda id: client.signal(id, "renew"), ids))
        eventually((tmp_path / "checking").exists, what="the leader's check")
        successor = eventually(lambda: client.get(ids[0]).restarted_as, what="the restart")
        assert "moving to version 2" in client.why(successor)["text"]
        [leader] = [name for name, node in cluster.nodes.items() if node is cluster.leader()]
        kill(cluster, leader)
        (tmp_path / "killed").touch()
        restart(cluster, leader)

        ended = [client.wait(id, timeout_s=DEADLINE_S) for id in ids]
        assert [each.final_output for each in ended] == [
            [name, 1, 30, id] for name, id in zip(CUSTOMERS, ids, strict=True)
        ]
        assert [(each.workflow_version, each.business_key) for each in ended] == [
            (2, name) for name in CUSTOMERS
        ]
        check_engines(cluster)
        check_logs(cluster)
