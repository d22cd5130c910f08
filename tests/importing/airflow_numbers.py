"""What comes along from Airflow."""

from __future__ import annotations

from tests.importing.airflow_files import EXAMPLES, examples, import_of, recorded
from tests.importing.numbers import Numbers, Row
from workflow.importing.airflow.library import WORK_MAX

_TABLE = [
    Row("`DAG`, `@dag`, `@asset`", "same", "one workflow each"),
    Row(
        "`>>`, `<<`, `chain`, `chain_linear`, `cross_downstream`, `set_upstream`, task groups, labels",
        "same",
        "edges",
    ),
    Row("loops, conditions and functions of the file, over constants", "same", "gone through while reading"),
    Row(
        "results as arguments, `params`, `{{ params.x }}`, `{{ ds }}`",
        "same",
        "`{{ node.ID }}`, declared inputs, templates",
    ),
    Row(
        "`retries`, `retry_delay`, `execution_timeout`, `default_args`, `max_active_runs`", "same", "policies"
    ),
    Row(
        "a cron `schedule`",
        "same",
        "`ID.schedule.json`, with the zone of `start_date`; a run gets `logical_date`",
    ),
    Row(
        "branches, short circuits, setup and teardown, trigger rules",
        "same",
        "conditions. With a rule that sees failures or skips, each task has a step that says how it has ended",
    ),
    Row("`EmptyOperator`; `TriggerDagRunOperator` that waits", "same", "`expression`; `sub_workflow`"),
    Row(
        "a DAG with tasks side by side, and only rules of success",
        "different",
        "a failure ends the tasks beside it too",
    ),
    Row(
        "`one_success`, `one_failed`, `one_done`, `always`",
        "different",
        "the task begins when all before it have ended",
    ),
    Row(
        "`expand` of a task, `TimeDeltaSensor`, a `timedelta` as schedule, `catchup`, growing waits",
        "different",
        "`for_each`, `delay`, `every`; the report says how",
    ),
    Row(
        "`@task`, `PythonOperator`, operators that the file defines",
        "not_carried_over",
        "a stub in the package `FILE_tasks`, with the original as a comment. It fails until you fill it "
        "in, and cannot skip its task",
    ),
    Row(
        "`BashOperator` and other operators",
        "not_carried_over",
        "a `fail` step with its edges and retries; `conn_id`s are listed",
    ),
    Row(
        "tasks or edges that only running the file would tell; `expand` of a group",
        "not_carried_over",
        "a `fail` step before all tasks names the line",
    ),
    Row(
        "assets and own timetables as schedule, `@once`, `dagrun_timeout`, pools, callbacks, other Jinja",
        "not_carried_over",
        "the report names them",
    ),
]


def numbers() -> Numbers:
    if not examples():
        raise FileNotFoundError(EXAMPLES)
    dags = [dag for name in examples() for dag in recorded("read")[name].values()]
    run = sum(len(dag["tasks"]) for dag in recorded("run")["rules.py"].values())
    return Numbers(
        engine="airflow",
        title="Airflow",
        files="`example_dags` of the wheel `apache-airflow-core` 3.3.2",
        imports=[import_of(name) for name in examples()],
        compared=len(examples()),
        compared_with="Airflow's `DagBag`",
        table=_TABLE,
        notes=[
            f"The {len(dags)} DAGs have the {sum(map(len, dags))} tasks that Airflow reads, in the same "
            "order and with the "
            f"same trigger rules and retries. In DAGs written for the test, {run} tasks behind branches "
            "and trigger rules "
            "run, are skipped or fail as in Airflow's own run of them.",
            f"A file may have 1 MiB, and reading it may take {WORK_MAX:,} steps. What it imports is not read: calls of "
            "such code are in the report. Texts under names such as `password` or `token` are left out, also of the "
            "comments in stubs; a secret under another name is not found.",
        ],
    )
