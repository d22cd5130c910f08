"""Tests the Airflow importer against Airflow's own parsing and execution, and covers further cases."""

from __future__ import annotations

import ast
import json
import os
import re
import subprocess
import sys
import textwrap
from pathlib import Path
from typing import Any
from unittest.mock import patch
from zipfile import ZipFile

import pytest
from hatchling.builders.wheel import WheelBuilder

from node.features.importers.converters.airflow.interpreter import DagFileInterpreter
from node.features.importers.converters.airflow.source import DagSource
from node.features.importers.converters.airflow.trigger_rules import rule_of
from node.features.importers.converters.pipeline import import_source
from node.features.importers.converters.report import ImportedConstruct, ImportResult, NotImportable
from node.features.triggers.definition import definition_of
from node.worker.python_steps.user_steps import load_step_types
from tests.importers.airflow_files import ROOT, examples, import_of, own, recorded, run_in_airflow
from tests.importers.runner import RunResult, run
from tests.transcripts import Transcribed, transcribed
from thaiyyal import step_types

needs_examples = pytest.mark.skipif(
    not examples(), reason="the examples of Airflow are not unpacked: `make soak`"
)
HEAD = """
import os, pendulum
from datetime import datetime, timedelta
from airflow.sdk import DAG, Param, TaskGroup, Variable, dag, task
from airflow.providers.standard.operators.bash import BashOperator
from airflow.providers.standard.operators.empty import EmptyOperator as Empty
from airflow.providers.standard.operators.python import PythonOperator
from airflow.providers.standard.operators.trigger_dagrun import TriggerDagRunOperator
from elsewhere import build
"""
NO_TASKS = ("DAG", "TaskGroup", "Label", "setting", "parameter", "code")


def imported(text: str) -> ImportResult:
    return import_source((HEAD + textwrap.dedent(text)).encode(), "nightly.py")


def tasks_of(made: ImportResult, workflow: str) -> list[ImportedConstruct]:
    return [each for each in made.constructs if each.workflow == workflow and each.kind not in NO_TASKS]


def upstreams_and_retries(made: ImportResult, workflow: str) -> dict[str, Any]:
    """Return the upstream tasks and retries of each task, derived from the edges and policies."""
    tree, tasks = made.workflows[workflow], tasks_of(made, workflow)
    owners = {step: task.name for task in tasks for step in task.steps}
    policies = {step["id"]: step.get("policy", {}) for step in tree["nodes"]}
    pairs = {(owners.get(edge["source"]), owners.get(edge["target"])) for edge in tree["edges"]}
    return {
        task.name: (
            sorted(before for before, after in pairs if after == task.name and before not in (None, after)),
            max(policies[step].get("retry", {}).get("max_attempts", 1) for step in task.steps) - 1,
        )
        for task in tasks
    }


def run_with_stubs(made: ImportResult, workflow: str = "", inputs: Any = None, **bodies: str) -> RunResult:
    """Run the workflow with its generated package. `bodies` maps a stub's name to the code that fills it."""
    types = {}
    for path, text in made.files.items():
        if path.endswith("_steps.py"):
            filled = text
            for name, body in bodies.items():
                filled = re.sub(
                    rf"(?ms)(^def {name}\(.*?^    )raise StepFailed[^\n]*", rf"\g<1>{body}", filled
                )
            with patch.dict(step_types._registered, clear=True):
                exec(compile(filled, path, "exec"), {"__name__": "stubs"})
                types = load_step_types([])
    return run(made, inputs, workflow=workflow, step_types=types)


@pytest.mark.parametrize("name", [*examples(), *own()])
def test_tasks_order_and_retries_are_those_that_airflow_reads(name: str) -> None:
    made, theirs = import_of(name), recorded("read")[name]
    workflows = {each.name: each.workflow for each in made.constructs if each.kind == "DAG"}
    assert sorted(workflows) == sorted(theirs)
    for dag_id, tasks in theirs.items():
        assert upstreams_and_retries(made, workflows[dag_id]) == {
            task: (before, retries) for task, (before, _, retries) in tasks.items()
        }
    found = {
        dag.id: {task.id: rule_of(task) for task in dag.tasks.values()}
        for dag in DagFileInterpreter(DagSource((examples() | own())[name]), name[:-3]).library.dags
    }
    assert found == {
        dag_id: {task: rule for task, (_, rule, _) in tasks.items()} for dag_id, tasks in theirs.items()
    }


@needs_examples
def test_every_example_is_compared_and_its_schedules_and_stubs_are_sound() -> None:
    assert recorded("read").keys() == examples().keys() | own().keys()
    for name in examples():
        made = import_of(name)
        assert all(bool(each.how) == (each.verdict != "same") for each in made.constructs), name
        for path, text in made.files.items():
            if path.endswith(".schedule.json"):
                definition_of(text.encode())
            elif path.endswith(".py"):
                ast.parse(text)


@pytest.mark.parametrize("dag_id", ["rules", "edges", "circuit", "mended", "teardown"])
def test_the_tasks_run_that_airflow_runs(dag_id: str) -> None:
    made, theirs = import_of("rules.py"), recorded("run")["rules.py"][dag_id]
    result = run_with_stubs(
        made,
        dag_id,
        work="assert gives is not None; return gives",
        choose="return gives",
        go_on="return gives",
    )
    assert result.status == {"success": "completed", "failed": "failed"}[theirs["state"]]
    for task in tasks_of(made, dag_id):
        step, end = task.steps[0], theirs["tasks"][task.name]
        assert (step in result.results) == (end in ("success", "failed")), task.name
        assert result.results.get(f"{step}_end", end) == end, task.name


@pytest.mark.slow
@pytest.mark.parametrize("question", ["read", "run"])
@needs_examples
def test_airflow_itself_gives_the_recorded_results(question: str) -> None:
    assert run_in_airflow(question) == recorded(question)


FLOW = '''
@dag(params={"factor": Param(10, type="number")})
def nightly(offset=1):
    @task(retries=2, retry_delay=timedelta(minutes=1), execution_timeout=timedelta(hours=1))
    def rows(connection, day):
        # ask the shop
        return {"all": [1, 2], "note": """a
b"""}

    @task
    def scaled(n, by, params):
        return n * params["factor"] + by

    def total(values, text): ...

    found = rows("shop", "{{ params.factor }}!")
    PythonOperator(task_id="total", python_callable=total, op_args=[scaled.partial(by=offset).expand(n=found["all"])],
                   op_kwargs={"text": "{{ secrets.KEY }}"})
nightly()
'''


def test_results_and_parameters_reach_the_stubs_once_they_are_filled_in() -> None:
    made = imported(FLOW)
    bodies = {
        "rows": 'assert (connection_value, day) == ("shop", "10!"); return {"all": [1, 2]}',
        "scaled": 'return n * params["factor"] + by',
        "total": "return [sum(values), text]",
    }
    assert run_with_stubs(made, inputs={"offset": 5}, **bodies).output == [40, "{{ secrets.KEY }}"]
    failing = run_with_stubs(made, **bodies | {"rows": "raise OSError"})
    assert (failing.status, round(failing.waited_s, -1)) == ("failed", 120)
    assert made.workflows["nightly"]["nodes"][0]["policy"]["timeout_s"] == 3600


def test_a_stub_has_its_original_fails_at_once_and_is_reported_so() -> None:
    made = imported(FLOW)
    result = run_with_stubs(made)
    assert result.error is not None
    assert (result.error.code, result.waited_s) == ("not_carried_over", 0)
    assert "    #     # ask the shop\n" in made.files["nightly_tasks/nightly_tasks_steps.py"]
    for each in tasks_of(made, "nightly"):
        assert (each.verdict, each.how) == ("not_carried_over", transcribed())
    assert [(each.kind, each.name) for each in made.to_make] == [("package", "nightly_tasks")]


def test_the_package_builds_and_its_entry_point_loads(tmp_path: Path) -> None:
    for path, text in imported(FLOW).files.items():
        (tmp_path / path).parent.mkdir(exist_ok=True)
        (tmp_path / path).write_text(text, encoding="utf-8")
    (wheel,) = WheelBuilder(str(tmp_path / "nightly_tasks")).build(
        directory=str(tmp_path), versions=["standard"]
    )
    ZipFile(wheel).extractall(tmp_path / "site")
    program = (
        "import importlib.metadata as m, thaiyyal.step_types as s; "
        "m.entry_points(group='thaiyyal.steps')['nightly_tasks'].load();"
        "print(*sorted(s.registered()))"
    )
    environment = {"PYTHONPATH": os.pathsep.join([str(tmp_path / "site"), str(ROOT)])}
    loaded = subprocess.run(
        [sys.executable, "-c", program], env=environment, capture_output=True, text=True, check=True
    )
    assert loaded.stdout.split() == ["nightly_tasks.rows", "nightly_tasks.scaled", "nightly_tasks.total"]


def test_no_trigger_rule_continues_after_an_unsupported_task() -> None:
    made = imported('with DAG("a"): BashOperator(task_id="b") >> Empty(task_id="c", trigger_rule="all_done")')
    result = run_with_stubs(made)
    assert result.error is not None
    assert result.error.code == "not_carried_over"
    assert "c" not in result.results


def test_the_file_is_never_run(tmp_path: Path) -> None:
    marker = tmp_path / "mark"
    imported(
        f'open("{marker}", "w"); os.mkdir("{marker}"); '
        f'eval("os.mkdir(\'{marker}\')")\nwith DAG("a"): Empty(task_id="b")'
    )
    assert not marker.exists()


@pytest.mark.parametrize(
    "line",
    [
        'for name in os.listdir("."): first >> Empty(task_id=name)',
        'if Variable.get("on"): first >> Empty(task_id="b")',
        "first >> [Empty(task_id=name) for name in build()]",
        'first >> build("b")',
        "build(first)",
        'first >> (Empty(task_id="b") if os.getenv("X") else Empty(task_id="c"))',
        'Empty(task_id="b", trigger_rule=build.RULE)',
        'Empty(task_id="b", default_args=build.DEFAULTS)',
        'names = ["b"]\n    if build.MORE: names.append("c")\n    for name in names: Empty(task_id=name)',
        'n = 1\n    if build.MORE: n = 2\n    for at in range(n): Empty(task_id=f"b{at}")',
        'for name in "bc":\n        if build.has(name): continue\n        Empty(task_id=name)',
    ],
)
def test_what_only_running_would_tell_is_reported_and_nothing_of_the_dag_runs(line: str) -> None:
    made = imported(f'with DAG("a"):\n    first = Empty(task_id="first")\n    {line}')
    assert any(each.kind == "code" and each.verdict == "not_carried_over" for each in made.constructs)
    result = run_with_stubs(made)
    assert result.error is not None
    assert (result.error.code, result.results) == ("not_carried_over", {})


@pytest.mark.parametrize(
    ("options", "when"),
    [
        ('schedule="@daily"', {"cron": "0 0 * * *", "zone": "UTC"}),
        (
            'schedule_interval="5 4 * * MON", start_date=pendulum.datetime(2026, 1, 1, tz="Asia/Bangkok")',
            {"cron": "5 4 * * MON", "zone": "Asia/Bangkok"},
        ),
        (
            'schedule=timedelta(minutes=90), default_args={"start_date": datetime(2026, 1, 2, 3)}',
            {"every": "90m", "from": "2026-01-02T03:00", "zone": "UTC"},
        ),
        ("schedule=build()", None),
    ],
)
def test_a_schedule_becomes_a_valid_schedule_file(options: str, when: Any) -> None:
    made = imported(f'with DAG("My Dag", {options}): Empty(task_id="b")')
    assert made.is_complete == (when is not None)
    if when:
        definition_of(made.files["my-dag.schedule.json"].encode())
        assert json.loads(made.files["my-dag.schedule.json"])["when"] == when


def test_one_dag_starts_another_of_the_file() -> None:
    made = imported("""
        with DAG("a"): TriggerDagRunOperator(task_id="t", trigger_dag_id="B_b", conf={"n": 2}, wait_for_completion=True)
        with DAG("B_b", params={"n": 1}):
            @task
            def show(params): ...
            show()
        """)
    assert run_with_stubs(made, show='return params["n"]').output["value"] == 2


def test_passwords_in_the_file_are_not_imported() -> None:
    made = imported('''
        DB_PASSWORD = "größe-hunter1"
        with DAG("a"):
            BashOperator(task_id="b", env={"API_TOKEN": """hunter2
                more""", "DB": DB_PASSWORD}, ssh_conn_id="far")
            @task
            def work(of, secret="hunter3"):
                connect(password="hunter4", user="ann", other=os.getenv("MY_SECRET", "hunter5"))
            work(DB_PASSWORD)
        ''')
    assert "hunter" not in repr(made)
    assert "ann" in repr(made.files)
    assert {"DB_PASSWORD", "API_TOKEN", "far"} <= {each.name for each in made.to_make}


def test_a_file_saved_on_windows_gives_the_same() -> None:
    assert import_source((HEAD + FLOW).replace("\n", "\r\n").encode("utf-8-sig"), "nightly.py") == imported(
        FLOW
    )


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("with DAG(", transcribed("line 10")),
        ("x = 1", transcribed()),
        ('with DAG("a"):\n  a = Empty(task_id="a")\n  a >> Empty(task_id="b") >> a', transcribed()),
        ("def f(): f()\nf()", transcribed()),
        pytest.param(
            "for a in range(9999):\n  for b in range(9999): pass",
            transcribed("1,000,000"),
            marks=pytest.mark.slow,
        ),
        (
            'with DAG("a"):\n  for a in range(9999):\n    for b in "ab": Empty(task_id=b)',
            transcribed("10,000"),
        ),
        ("a = [1]\nfor n in range(99): a = [*a, *a]", transcribed("1,000,000")),
        (
            "a = 'x' * 10**12, f'{1:999999999}', '%999999999d' % 1, 9**9**9, '{:999999999}'.format(1)",
            transcribed(),
        ),
        ("a = " + "-" * 100_000 + "1", transcribed()),
        ("#" * 2_000_000, transcribed("1 MiB")),
    ],
    ids=lambda each: each[:20] if isinstance(each, str) else None,
)
def test_a_bad_or_endless_file_is_refused_with_a_reason(text: str, reason: Transcribed) -> None:
    with pytest.raises(NotImportable, check=reason):
        imported(text)
