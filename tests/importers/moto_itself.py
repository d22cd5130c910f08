"""Runs state machines with moto's interpreter, in moto's own environment. Reads a list of runs and writes the results.

No AWS client is created. Waits are recorded instead of slept. Every Task is mocked by the same rule as `mock_task` in
`states_cases.py`. moto does not evaluate JSONata, so the reference implementation, npm's `jsonata`, does.
"""

from __future__ import annotations

import json
import logging
import os
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from importlib import import_module
from pathlib import Path
from types import SimpleNamespace
from typing import Any

_JSONATA = """
const jsonata = require("jsonata");
require("readline").createInterface(process.stdin).on("line", async line => {
  try { console.log(JSON.stringify({value: await jsonata(JSON.parse(line)).evaluate(null)})); }
  catch (error) { console.log(JSON.stringify({error: error.message})); }
});
"""
_ANY_SERVICE = "arn:aws:states:::sns:publish"
_one_at_a_time = threading.Lock()
_RUN_S_MAX = 30
_waits: list[float] = []


def _part(name: str) -> Any:
    return import_module(f"moto.stepfunctions.parser.{name}")


@cache
def _node() -> Any:
    pipe = subprocess.PIPE
    return subprocess.Popen(["node", "-e", _JSONATA], cwd=sys.prefix, stdin=pipe, stdout=pipe, text=True)


def _jsonata(expression: str) -> Any:
    with _one_at_a_time:
        print(json.dumps(expression), file=_node().stdin, flush=True)
        answer = json.loads(_node().stdout.readline())
    if "error" in answer:
        raise _part("asl.jsonata.jsonata").JSONataException("UNKNOWN", answer["error"])
    return answer.get("value")


def _mock_task(state: Any, env: Any) -> None:
    if state.parargs is not None:
        state.parargs.eval(env=env)
    given = env.stack.pop()
    if isinstance(given, dict) and given.get("attempt", 0) < len(given.get("errors", ())):
        name = given["errors"][given.get("attempt", 0)]
        failures = _part("asl.component.common.error_name.failure_event")
        event = failures.FailureEvent(
            env=env,
            error_name=_part("asl.component.common.error_name.custom_error_name").CustomErrorName(name),
            event_type=_part("api").HistoryEventType.TaskFailed,
            event_details={"taskFailedEventDetails": {"error": name, "cause": "as asked"}},
        )
        raise failures.FailureEventException(event)
    env.stack.append(given.get("answer", given) if isinstance(given, dict) else given)


def _prepare() -> None:
    logging.disable(logging.CRITICAL)
    _part("asl.parse.asl_parser")
    _part("asl.component.common.retry.retrier_decl").time = SimpleNamespace(sleep=_waits.append)
    waiting = _part("asl.component.state.wait.wait_function.wait_function").WaitFunction
    waiting._wait_interval = lambda _, env, wait_seconds: _waits.append(max(0, wait_seconds))
    for name, module in list(sys.modules.items()):
        if name.startswith("moto.") and hasattr(module, "eval_jsonata_expression"):
            vars(module)["eval_jsonata_expression"] = _jsonata
    tasks = [_part("asl.component.state.exec.state_task.state_task").StateTask]
    for each in tasks:
        each._eval_execution = _mock_task
        each._from_error = tasks[0]._from_error  # skip service-specific error names
        tasks += each.__subclasses__()


def _with_mock_resource(fields: dict[str, Any]) -> dict[str, Any]:
    """Replace a Task's resource. moto rejects placeholder resources, and the mock ignores the resource."""
    if fields.get("Type") != "Task":
        return fields
    return {name: value for name, value in fields.items() if name != "Credentials"} | {
        "Resource": _ANY_SERVICE
    }


def _run_machine(definition: Any, given: Any) -> dict[str, Any]:
    definition = json.loads(json.dumps(definition), object_hook=_with_mock_resource)
    # a rejected definition leaves stale entries
    _part("asl.parse.preprocessor").Preprocessor._query_language_per_scope.clear()
    details, role = _part("asl.eval.evaluation_details"), "arn:aws:iam::123456789012:role/test"
    worker = _part("backend.execution_worker").SyncExecutionWorker(
        details.EvaluationDetails(
            details.AWSExecutionDetails("123456789012", "us-east-1", role),
            details.ExecutionDetails("imported", "imported", role, given, "2026-01-01T00:00:00.000Z"),
            details.StateMachineDetails(
                "test", "test", _part("api").StateMachineType.STANDARD, json.dumps(definition)
            ),
        ),
        SimpleNamespace(terminated=lambda: None),
        None,
        {},
    )
    _waits.clear()
    started = ThreadPoolExecutor(1).submit(worker.start)
    try:
        started.result(_RUN_S_MAX)
    except TimeoutError:
        worker.stop(None, None, None)
        started.exception(_RUN_S_MAX)
        return {"endless": True}
    except Exception as error:
        return {"refused": type(error).__name__}
    state = worker.env.program_state()
    if isinstance(state, _part("asl.eval.program_state").ProgramError):
        return {"error": (state.error or {}).get("error")}
    return {"output": worker.env.states.get_input(), "waited_s": sum(_waits)}


if __name__ == "__main__":
    _prepare()
    Path(sys.argv[1]).write_text(
        json.dumps([_run_machine(*each) for each in json.load(sys.stdin)]), encoding="utf-8"
    )
    os._exit(0)  # interpreter threads may still be running
