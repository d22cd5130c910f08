"""Import coverage statistics for Airflow."""

from __future__ import annotations

from node.features.importers.converters.airflow.library import WORK_MAX
from tests.importers.airflow_files import EXAMPLES, examples, import_of, recorded
from tests.importers.numbers import ImportCoverage, Row

_TABLE = [
    Row("`DAG`, `@dag`, `@asset`", "same", "One workflow each"),
    Row(
        "`>>`, `<<`, `chain`, `chain_linear`, `cross_downstream`, `set_upstream`, task groups, labels",
        "same",
        "Edges",
    ),
    Row("Python loops, conditions and functions over constants", "same", "Evaluated during the import"),
    Row(
        "Results as arguments, `params`, `{{ params.x }}` of a string or integer",
        "same",
        "`{{ node.ID }}`, declared inputs, templates",
    ),
    Row(
        "`retries`, `retry_delay`, `execution_timeout`, `default_args`, `max_active_runs`", "same", "Policies"
    ),
    Row(
        "A cron `schedule`, if the file shows its Airflow version",
        "same",
        "`ID.schedule.json`, in the time zone of `start_date`; each run gets `logical_date`",
    ),
    Row(
        "Branches, short circuits, setup and teardown, trigger rules",
        "same",
        "Conditions, plus an outcome step per task if a rule depends on failures or skips",
    ),
    Row("`EmptyOperator`; a `TriggerDagRunOperator` that waits", "same", "`expression`; `sub_workflow`"),
    Row(
        "Parallel tasks in a DAG with only success rules",
        "different",
        "A failure also ends the parallel tasks",
    ),
    Row(
        "`ds`, `ts`, `logical_date`, `data_interval_start`, `data_interval_end` and their variants",
        "different",
        "Computed from the schedule's inputs; in a manual run without them, the current time. Stubs get strings",
    ),
    Row("No `schedule` in Airflow 2", "different", "A daily schedule that counts from `start_date`"),
    Row(
        "`one_success`, `one_failed`, `one_done`, `always`",
        "different",
        "The task starts after all upstream tasks have ended",
    ),
    Row(
        "`expand` of a task, `TimeDeltaSensor`, a `timedelta` schedule, `catchup`, exponential backoff",
        "different",
        "`for_each`, `delay`, `every`; see the report",
    ),
    Row(
        "`@task`, `PythonOperator`, operators defined in the file",
        "not_carried_over",
        "A stub in the `FILE_tasks` package, with the original and its constants as a comment",
    ),
    Row(
        "`BashOperator` and other operators",
        "not_carried_over",
        "A `fail` step with its edges, retries and evaluated arguments; `conn_id` values are listed",
    ),
    Row(
        "Tasks or edges known only at run time; `expand` of a group",
        "not_carried_over",
        "An initial `fail` step that names the line",
    ),
    Row(
        "Asset schedules, custom timetables, `@once`, `dagrun_timeout`, pools, callbacks, other Jinja",
        "not_carried_over",
        "Listed in the report",
    ),
]


def numbers() -> ImportCoverage:
    if not examples():
        raise FileNotFoundError(EXAMPLES)
    dags = [dag for name in examples() for dag in recorded("read")[name].values()]
    run = sum(len(dag["tasks"]) for dag in recorded("run")["rules.py"].values())
    return ImportCoverage(
        engine="airflow",
        title="Airflow",
        files="the `example_dags` of the `apache-airflow-core` 3.3.2 wheel",
        imports=[import_of(name) for name in examples()],
        compared=len(examples()),
        compared_with="Airflow's `DagBag`",
        table=_TABLE,
        notes=[
            "In Airflow 2, a run's logical date is the start of the schedule interval that has just ended, so a "
            "daily run's `ds` is the previous day. In Airflow 3, the logical date is the scheduled time.",
            "The importer detects which Airflow version a DAG file was written for. Names that Airflow 3 removed, "
            "such as `schedule_interval` or `DummyOperator`, indicate Airflow 2, and `airflow.sdk` indicates Airflow "
            "3. If the version is unclear, the importer assumes Airflow 3 and reports the schedule as *different*. "
            "It always assumes Airflow's default configuration.",
            "An Airflow Python task becomes a stub function, which fails until you implement it. Your "
            "implementation cannot mark the task as skipped.",
            "The Airflow importer does not read the Python modules that a DAG file imports. It only lists calls to "
            f"them in its report. A DAG file can be up to 1 MiB, and evaluating it can take up to {WORK_MAX:,} "
            "operations.",
            "To avoid copying secrets, the Airflow importer removes strings that are assigned to names such as "
            "`password` or `token`. It also removes them from the original code that it quotes in comments. It does "
            "not detect secrets with other names.",
        ],
        method=[
            f"The tests import {len(dags)} of Airflow's example DAGs ({sum(map(len, dags))} tasks), and compare the "
            "tasks, their order, trigger rules and retries with Airflow. The tests also run custom DAGs with "
            f"branches and trigger rules. They check that each of the {run} tasks in those DAGs runs, is skipped or "
            "fails as in Airflow.",
        ],
    )
