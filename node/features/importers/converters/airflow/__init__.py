"""Converts an Airflow file to one workflow for each DAG. The file is analyzed with `ast`, and is never run.

Start with `interpreter.py`, which walks the file, and `library.py`, which models Airflow's calls. Together they build
the DAGs of `model.py`. `tasks.py`, `trigger_rules.py` and `settings.py` convert the DAGs to workflows, and `stubs.py`
generates a package for their Python code. `versions.py` distinguishes Airflow 2 from Airflow 3, and `dates.py`
translates the logical date, which depends on the version.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from graphlib import CycleError, TopologicalSorter
from itertools import pairwise
from typing import Any, Final

from node.features.importers.converters.airflow import trigger_rules
from node.features.importers.converters.airflow.interpreter import DagFileInterpreter
from node.features.importers.converters.airflow.model import AirflowTask, Dag, SourceRemark
from node.features.importers.converters.airflow.settings import convert_settings
from node.features.importers.converters.airflow.source import DagSource
from node.features.importers.converters.airflow.stubs import StubPackage
from node.features.importers.converters.airflow.tasks import AirflowTaskConverter, ConvertedTask
from node.features.importers.converters.airflow.versions import Version, version_of_dag, version_of_imports
from node.features.importers.converters.builder import FlowBuilder, ImportBuilder
from node.features.importers.converters.report import ImportPrerequisite, ImportResult, NotImportable, Verdict

_IMPORTS_AIRFLOW: Final = re.compile(r"^[ \t]{0,40}(from|import) +airflow\b", re.MULTILINE)
_DEFINES_DAG: Final = re.compile(r"^[ \t]{0,40}(@dag\b|(with |\w{1,80} ?= ?)DAG\()", re.MULTILINE)
_GUARD: Final = "This placeholder only blocks the tasks. Complete the graph, and then delete the placeholder."


def recognises(parsed: Any) -> bool:
    return isinstance(parsed, str) and any(each.search(parsed) for each in (_IMPORTS_AIRFLOW, _DEFINES_DAG))


def imported(parsed: str, name: str) -> ImportResult:
    """Convert the source code of an Airflow file. Raises `NotImportable`."""
    try:
        return _convert_file(parsed, name)
    except RecursionError:
        raise NotImportable("it is nested too deeply: write long expressions as several statements") from None


def _convert_file(text: str, name: str) -> ImportResult:
    source = DagSource(text)
    found = DagFileInterpreter(source, name).library
    if not found.dags:
        raise NotImportable(_why_no_dag(text))
    version = version_of_imports(source.tree)
    builder, stubs = ImportBuilder("airflow"), StubPackage(source, name)
    flows = {dag: builder.workflow(dag.id, **_workflow_metadata(dag)) for dag in found.dags}
    workflow_ids = {dag.id: flow.id for dag, flow in flows.items()}
    for dag, flow in flows.items():
        _convert_dag(
            dag,
            flow,
            source,
            AirflowTaskConverter(dag, flow, source, stubs, workflow_ids),
            version_of_dag(dag) or version,
        )
    main = flows[found.dags[0]]
    for remark in found.remarks:
        main.report(_line(source, remark), "code", remark.verdict, remark.how)
    for task in found.tasks:
        if task.dag is None:
            main.report(task.id, task.kind, "not_carried_over", "It does not belong to any DAG in the file.")
    for secret in source.secrets:
        builder.require(
            ImportPrerequisite("secret", secret, "Its value was hard-coded in the file and has been removed.")
        )
    if files := stubs.files():
        builder.imported.files |= files
        about = f"Fill in its stubs, then: thaiyyal-node integrations add {stubs.package}"
        builder.require(ImportPrerequisite("package", stubs.package, about))
    return builder.imported


def _why_no_dag(text: str) -> str:
    defined = _DEFINES_DAG.search(text)
    if defined and not _IMPORTS_AIRFLOW.search(text):
        return "it looks like an Airflow file, but the import of `DAG` or `dag` from `airflow` is missing"
    if defined and defined[1] == "@dag":
        return (
            "it has a function with `@dag`, but that function is never called: add a call at the end of the "
            "file"
        )
    return (
        "no DAG could be found without running the file: import the file that contains `DAG(…)`, or that "
        "calls the function with `@dag`"
    )


def _workflow_metadata(dag: Dag) -> dict[str, str]:
    given = {
        "name": dag.options.get("dag_display_name") or dag.id,
        "description": dag.options.get("description"),
    }
    return {key: value for key, value in given.items() if isinstance(value, str)}


def _convert_dag(
    dag: Dag, flow: FlowBuilder, source: DagSource, tasks: AirflowTaskConverter, version: Version
) -> None:
    ids = {task: flow.new_id(task.id) for task in dag.tasks.values()}
    for task in _topological_order(dag):
        tasks.add(task, ids[task])
    has_ends = trigger_rules.needs_status_steps(dag)
    (trigger_rules.join_by_status_steps if has_ends else trigger_rules.join_by_edges)(flow, tasks.converted)
    is_linear = sum(not task.upstream for task in ids) <= 1 and all(len(task.downstream) <= 1 for task in ids)
    differences = []
    if not has_ends and not is_linear:
        differences.append("A failed task ends the execution, including the tasks that run in parallel.")
    if any(remark.verdict == "not_carried_over" for remark in dag.remarks):
        differences.append("Tasks or edges may be missing, because some of its code could not be evaluated.")
    flow.report(dag.id, "DAG", "different" if differences else "same", " ".join(differences))
    convert_settings(flow, dag, version)
    for task in ids:
        _report(flow, task, tasks.converted[task])
    for group in dag.groups.values():
        flow.report(group.id, "TaskGroup", "same", steps=[ids[task] for task in group.tasks if task in ids])
    _label(flow, dag, tasks)
    stops = []
    for remark in dag.remarks:
        if remark.verdict == "not_carried_over":
            original = source.snippet(remark.node)
            step_id = flow.new_id(f"line_{getattr(remark.node, 'lineno', 1)}")
            how = f"{remark.how} {_GUARD}"
            stops.append(flow.add_placeholder(_line(source, remark), "code", how, original, step_id=step_id))
        else:
            flow.report(_line(source, remark), "code", remark.verdict, remark.how)
    stops += [
        flow.add_placeholder(
            f"the trigger rule of {task.id}",
            "code",
            f"It cannot be determined without running the file. {_GUARD}",
            None,
        )
        for task in ids
        if not trigger_rules.rule_of(task)
    ]
    for first, second in pairwise(stops):
        flow.edge(first, second)
    for task, step in ids.items():
        if stops and not task.upstream:  # the graph may be incomplete, so block all of it
            flow.edge(stops[-1], step)
    if not flow.steps:
        flow.step("nothing", "expression", {"expression": "null"})


def _topological_order(dag: Dag) -> Iterable[AirflowTask]:
    graph = {task: task.upstream for task in dag.tasks.values()}
    try:
        return list(TopologicalSorter(graph).static_order())
    except CycleError as error:
        names = " >> ".join(task.id for task in error.args[1][:10])
        raise NotImportable(
            f"the tasks of {dag.id} form a cycle, which Airflow also rejects: {names}"
        ) from None


def _report(flow: FlowBuilder, task: AirflowTask, converted: ConvertedTask) -> None:
    verdict: Verdict = (
        "not_carried_over" if converted.refusal else "different" if converted.differences else "same"
    )
    how = " ".join([converted.refusal, *list(dict.fromkeys(converted.differences))[:8]]).strip()
    flow.report(task.id, task.kind, verdict, how, converted.steps)


def _label(flow: FlowBuilder, dag: Dag, tasks: AirflowTaskConverter) -> None:
    edges = {(edge["source"], edge["target"]): edge for edge in flow.tree["edges"]}
    for (before, after), text in dag.labels.items():
        edge = edges.get((tasks.converted[before].step, tasks.converted[after].step))
        if edge is None:
            flow.report(
                text,
                "Label",
                "different",
                f"It is omitted, because there are steps between {before.id} and {after.id}.",
            )
        else:
            edge["label"] = text
            flow.report(text, "Label", "same")


def _line(source: DagSource, remark: SourceRemark) -> str:
    return (
        f"line {getattr(remark.node, 'lineno', 1)}: {source.snippet(remark.node).partition(chr(10))[0][:80]}"
    )
