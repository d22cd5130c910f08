"""Schedules, logical dates and constants of imported DAGs, for Airflow 2, Airflow 3 and files that fit both."""

from __future__ import annotations

import json
from typing import Any

import pytest

from node.features.importers.converters.pipeline import import_source
from node.features.importers.converters.report import ImportedConstruct, ImportResult
from node.features.triggers.definition import definition_of
from node.features.triggers.run_requests import render_inputs
from node.language import codec
from tests.importers.test_airflow import run_with_stubs
from tests.transcripts import transcribed

EITHER = "from airflow import DAG"
AIRFLOW_2 = "from airflow import DAG; from airflow.operators.dummy import DummyOperator"
AIRFLOW_3 = "from airflow.sdk import DAG"
WITH_FALLBACK = "try:\n    from airflow.sdk import DAG\nexcept ImportError:\n    from airflow import DAG"
TIME = "2026-03-30T00:00:00+00:00"


def imported(imports: str, options: str, body: str = "pass") -> ImportResult:
    head = """
import os, pendulum
from datetime import timedelta
START = pendulum.datetime(2026, 1, 1)
from airflow.decorators import task
from airflow.operators.bash import BashOperator
from airflow.timetables.interval import CronDataIntervalTimetable
from airflow.timetables.trigger import CronTriggerTimetable
"""
    return import_source(f'{head}{imports}\nwith DAG("a", {options}):\n    {body}\n'.encode(), "a.py")


def schedule_of(made: ImportResult) -> ImportedConstruct | None:
    return next((each for each in made.constructs if each.name == "schedule"), None)


def scheduled_inputs(made: ImportResult, time: str = TIME) -> Any:
    """Return the inputs of the run at `time`, whose previous scheduled time was long ago."""
    text = made.files["a.schedule.json"]
    definition_of(text.encode())
    schedule = {"time": time, "previous": "2020-01-01T00:00:00+00:00"}
    return codec.decode(render_inputs(codec.encode(json.loads(text)["inputs"]), schedule) or b"")


@pytest.mark.parametrize(
    ("imports", "options", "verdict", "logical_date"),
    [
        (EITHER, 'schedule_interval="@daily", catchup=False', "same", "2026-03-29T00:00"),
        (AIRFLOW_2, 'schedule="@hourly", catchup=False', "same", "2026-03-29T23:00"),
        (AIRFLOW_2, 'schedule="*/15 * * * *", catchup=False', "same", "2026-03-29T23:45"),
        (AIRFLOW_2, 'schedule="0 0 * * MON", catchup=False', "same", "2026-03-23T00:00"),
        (AIRFLOW_2, 'schedule="0 0 * * 1-5", catchup=False', "same", "2020-01-01T00:00"),
        (AIRFLOW_2, 'schedule="@daily"', "different", "2026-03-29T00:00"),
        (AIRFLOW_2, "schedule=timedelta(hours=6), start_date=START", "different", "2026-03-29T18:00"),
        (AIRFLOW_2, "start_date=START", "different", "2026-03-29T00:00"),
        (AIRFLOW_2, 'schedule=CronTriggerTimetable("@daily"), catchup=False', "same", "2026-03-30T00:00"),
        (AIRFLOW_3, 'schedule="@daily"', "same", "2026-03-30T00:00"),
        (AIRFLOW_3, 'schedule=CronDataIntervalTimetable("@daily")', "same", "2026-03-29T00:00"),
        (
            AIRFLOW_3,
            'schedule="@daily", start_date=pendulum.datetime(2999, 1, 1)',
            "different",
            "2026-03-30T00:00",
        ),
        (EITHER, 'schedule="@daily", catchup=False', "different", "2026-03-30T00:00"),
        (WITH_FALLBACK, 'schedule="@daily", catchup=False', "different", "2026-03-30T00:00"),
    ],
    ids=range(14),
)
def test_the_logical_date_follows_the_version_and_timetable(imports, options, verdict, logical_date):
    made = imported(imports, options)
    assert scheduled_inputs(made)["logical_date"][:16] == logical_date
    assert schedule_of(made).verdict == verdict


@pytest.mark.parametrize(("imports", "options"), [(AIRFLOW_3, ""), (AIRFLOW_2, "schedule=None")])
def test_a_dag_that_only_runs_manually_gets_no_schedule(imports, options):
    made = imported(imports, options)
    assert (schedule_of(made), made.files) == (None, {})


def test_a_missing_schedule_is_reported_if_the_version_is_unknown():
    made = imported(EITHER, "")
    assert (schedule_of(made).verdict, schedule_of(made).how, made.files) == (
        "different",
        transcribed("daily"),
        {},
    )


def test_templates_and_context_values_get_the_dates_of_airflow_2_in_utc():
    made = imported(
        EITHER,
        'schedule_interval="@daily", start_date=pendulum.datetime(2026, 1, 1, tz="Europe/Berlin")',
        """@task
    def load(text, ds_nodash, **context):
        return context["next_ds"]
    load("{{ ds }} {{ts}} {{ data_interval_start }} {{ data_interval_end | ts_nodash }} {{ yesterday_ds }}")""",
    )
    inputs = scheduled_inputs(made, "2026-03-30T00:00:00+02:00")  # The day before had 23 hours.
    assert run_with_stubs(made, inputs=inputs, load="return [text, ds_nodash, next_ds]").output == [
        "2026-03-28 2026-03-28T23:00:00+00:00 2026-03-28 23:00:00+00:00 20260329T220000 2026-03-27",
        "20260328",
        "2026-03-29",
    ]


@pytest.mark.parametrize(
    ("template", "verdict"),
    [("{{ params.name }}", "same"), ("{{ params.flag }}", "different"), ("{{ run_id }}", "different")],
)
def test_a_template_that_gives_another_text_than_in_airflow_is_reported(template, verdict):
    made = imported(
        f"{AIRFLOW_3}; from airflow.operators.trigger_dagrun import TriggerDagRunOperator",
        'params={"name": "x", "flag": True}',
        f'TriggerDagRunOperator(task_id="t", trigger_dag_id="b", conf={{"a": "{template}"}}, wait_for_completion=True)',
    )
    assert made.constructs[-1].verdict == verdict


def test_placeholders_and_stubs_show_the_values_of_constants_but_no_keys():
    made = imported(
        f'{AIRFLOW_3}\nFOLDER = "/srv/orchard"; LIMIT = 5; HEADER = "q7Zx9Lm2Vb4Nc8Rt5Yw1Kp"; DB_PASS = "q7Zx9Lm2"',
        "",
        """for name in ("a", "b"):
        command = os.path.join(FOLDER, name)
        BashOperator(task_id=name, bash_command=f"ls {FOLDER}/{name}", cwd=command, append_env=False)
    BashOperator(task_id="c", bash_command=f"curl -H 'X-Api-Key: {HEADER}' -p{DB_PASS} {{{{ var.value.url }}}}")
    @task
    def count():
        return LIMIT
    count()""",
    )
    sources = {step["id"]: step.get("_source") for step in made.workflows["a"]["nodes"]}
    assert sources["a"]["arguments"] == {
        "bash_command": "ls /srv/orchard/a",
        "cwd": {"python": "os.path.join(FOLDER, name)"},
        "append_env": False,
    }
    assert sources["a"]["constants"] == {"FOLDER": "/srv/orchard", "name": "a"}
    assert sources["c"]["arguments"]["bash_command"].endswith("{{ var.value.url }}")
    assert "q7Zx9" not in repr(made)
    assert "# LIMIT = 5\n" in made.files["a_tasks/a_tasks_steps.py"]
