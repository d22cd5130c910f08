"""Records and replays the histories of programs.py, with any interpreter and any release of `thaiyyal`.

    python histories.py record VERSION > HISTORIES
    python histories.py replay < HISTORIES

tests/data/function_histories/ has the output of `record 1` with the package of 0.23.0, for each version of Python.
3.15.json is the output of `record 2` with the package of 0.24.0.
"""

import copy
import json
import sys

from thaiyyal.workflows import registered
from thaiyyal.workflows.inspection import replay
from thaiyyal.workflows.turns import TurnHandler

RESULT, STOPPED = 0, 2
STEP_S = 0.25


def _ignore(stream, text, fields):
    pass


def record(name, version):
    """Run a workflow to its end, with one event in each turn. Return the request that replays it."""
    request = {"execution_id": "x", "seed": "x", "started_at": 0, "inputs": {}, "version": version}
    request |= {"session": None, "calls": [], "events": [], "received": -1, "has_ended": False}
    turns, calls, events, due, now = TurnHandler(), [], [], {}, 0
    response, python = turns.handle(registered()[name], request, _ignore), ""
    while "result" not in response:
        python = response.get("python", "")
        for step, arguments, location, _ in response["calls"]:
            due[len(calls)] = now + arguments.get("duration", STEP_S), RESULT, arguments.get("what")
            calls.append([step, arguments, location, False])
        for number, _ in response["cancelled"]:
            due[number], calls[number][3] = (now, STOPPED, None), True
        number = min(due, key=lambda each: due[each][0])
        now, kind, value = due.pop(number)
        events.append([kind, number, now, value])
        turn = {"execution_id": "x", "session": response["session"], "events": events[-1:]}
        response = turns.handle(registered()[name], copy.deepcopy(turn), _ignore)
    return request | {
        "calls": calls,
        "events": events,
        "received": len(events),
        "has_ended": True,
        "python": python,
    }


def replayed(name, history):
    """Return the outcome of a replay, or its error message."""
    response = replay(registered()[name], copy.deepcopy(history), shows_tasks=False)
    return response["error"][1] if response["error"] else response["outcome"]


if __name__ == "__main__":
    import programs  # noqa: F401 - it registers the workflows

    if sys.argv[1] == "record":
        found = {name: record(name, int(sys.argv[2])) for name in registered()}
    else:
        found = {name: replayed(name, history) for name, history in json.load(sys.stdin).items()}
    print(
        "{\n" + ",\n".join(f"{json.dumps(name)}: {json.dumps(each)}" for name, each in found.items()) + "\n}"
    )
