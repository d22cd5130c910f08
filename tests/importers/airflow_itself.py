"""Queries Airflow from inside its own virtual environment.

`read OUT FILE…` writes the DAGs that its `DagBag` finds. `run OUT FILE` writes the final states of the tasks.
"""

from __future__ import annotations

import json
import sys
from importlib import import_module
from pathlib import Path
from typing import Any


def _dags(path: str) -> dict[str, Any]:
    bag = import_module("airflow.dag_processing.dagbag").DagBag(path)
    assert not bag.import_errors, bag.import_errors
    return dict(sorted(bag.dags.items()))


def _read(path: str) -> dict[str, Any]:
    """Return the upstream tasks, trigger rule and retries of each task, by DAG."""
    return {
        dag_id: {
            task.task_id: [sorted(task.upstream_task_ids), task.trigger_rule.value, task.retries]
            for task in dag.tasks
        }
        for dag_id, dag in _dags(path).items()
    }


def _run(path: str) -> dict[str, Any]:
    import_module("airflow.utils.db").initdb()
    runs = {dag_id: dag.test() for dag_id, dag in _dags(path).items()}
    return {
        dag_id: {
            "state": str(run.state),
            "tasks": dict(sorted((each.task_id, each.state) for each in run.get_task_instances())),
        }
        for dag_id, run in runs.items()
    }


if __name__ == "__main__":
    ask = _read if sys.argv[1] == "read" else _run
    Path(sys.argv[2]).write_text(
        json.dumps({Path(each).name: ask(each) for each in sys.argv[3:]}), encoding="utf-8"
    )
