"""Sends generated values from the Python client through a project on three nodes, one of which is killed."""

from __future__ import annotations

import inspect
import sys
from importlib.metadata import distribution
from string import Template
from types import ModuleType

from tests.packages.wheel_folders import offline_index, pack_installed
from tests.support import typed_values
from tests.support.nodes.cluster_load import check_engines, check_logs, kill
from tests.support.nodes.cluster_process import running_cluster
from tests.support.nodes.node_process import run_cli
from tests.waiting import DEADLINE_S, eventually

SEEDS = range(100, 140)
HEAD = """
from thaiyyal import StepFailed, step_type, workflow
from cases.fingerprints import fingerprint
"""
CASE = Template("""
from cases import case_$seed

@step_type(effect="read")
def echo_$seed(*, given: case_$seed.Hint) -> tuple[str, case_$seed.Hint]:
    return repr(fingerprint(given)), given

@workflow
async def part_$seed(ctx, given: case_$seed.Hint, is_last: bool = False) -> case_$seed.Hint:
    return given if is_last else ctx.restart(given=given, is_last=True)

@workflow
async def main_$seed(ctx, given: case_$seed.Hint):
    argument, result = await ctx.call(echo_$seed, given=given)
    child = await ctx.child(part_$seed, result)
    signal = await ctx.signal("given", case_$seed.Hint)
    values = {"input": given, "result": result, "child": child, "signal": signal}
    return {"argument": argument} | {path: repr(fingerprint(each)) for path, each in values.items()}
""")


def test_generated_values_arrive_unchanged_before_and_after_the_leader_is_killed(tmp_path, monkeypatch):
    project, wheels = tmp_path / "shop", tmp_path / "wheels"
    wheels.mkdir()
    for name in ("pydantic", "pydantic_core", "annotated_types", "typing_extensions", "typing_inspection"):
        pack_installed(distribution(name), wheels)
    assert run_cli("init", str(project)).returncode == 0
    (cases := project / "cases").mkdir()
    (cases / "__init__.py").touch()
    (cases / "fingerprints.py").write_text(inspect.getsource(typed_values))
    sent = {}
    for seed in SEEDS:
        (cases / f"case_{seed}.py").write_text(source := typed_values.source_of(seed))
        monkeypatch.setitem(sys.modules, f"case_{seed}", module := ModuleType(f"case_{seed}"))
        exec(source, vars(module))
        sent[seed] = module.value()
    script = '# /// script\n# dependencies = ["pydantic>=2.11"]\n# ///'
    body = "".join(CASE.substitute(seed=seed) for seed in SEEDS)
    (project / "workflows" / "values.py").write_text(script + HEAD + body)

    with (
        offline_index(wheels),
        running_cluster(tmp_path / "cluster", voters=3) as cluster,
        cluster.client(attempts_max=100, total_max_s=DEADLINE_S) as client,
    ):
        done = run_cli("apply", str(project), node=cluster.nodes["v1"], timeout_s=DEADLINE_S)
        assert done.returncode == 0, done.stdout + done.stderr
        ids = {
            seed: client.start(workflow_id=f"main_{seed}", inputs={"given": sent[seed]}).id for seed in SEEDS
        }
        eventually(lambda: all(client.get(id).status != "running" for id in ids.values()), what="the waits")
        check_engines(cluster)
        kill(cluster, cluster.leader().data_dir.name)

        arrived = {}
        for seed, id in ids.items():
            client.signal(id, "given", sent[seed])
            ended = client.wait(id, timeout_s=DEADLINE_S)
            arrived[seed] = ended.error or ended.final_output
        paths = "input", "argument", "result", "child", "signal"
        assert arrived == {
            seed: dict.fromkeys(paths, repr(typed_values.fingerprint(sent[seed]))) for seed in SEEDS
        }
        check_logs(cluster)
