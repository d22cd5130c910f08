"""Workflows with everyday n8n expressions, date conditions and model calls, and the means to run them."""

from __future__ import annotations

from typing import Any

from node.features.importers.converters.n8n.models import LANGCHAIN
from tests.importers.n8n.test_n8n_report import graph, imported, line, node
from tests.importers.runner import RunResult, run

START = node("Start", "manualTrigger")
VALUES = [
    [1, 2],
    [],
    {},
    {"a": [3]},
    "",
    "a/b",
    '{"a": 1}',
    "null",
    "2026-05-01T10:00:00.000Z",
    0,
    2,
    False,
    True,
    None,
]
EXPRESSIONS = [
    "`${$json.v.a} and ${$json.v}!`",
    "`a${[1, 2].map(n => `<${n}>`).last()}b`.isEmpty()",
    "$json.v.first()",
    "$json.v.last()",
    "$json.v?.last()",
    "$json.v?.a.last()",
    "$json.v.split('/').last().toUpperCase()",
    "$json.v?.a.isEmpty()",
    "$json.v?.parseJson().a.isNotEmpty()",
    "$json.v.parseJson()",
    "$json.v?.parseJson().a",
    "$json.v.isEmpty()",
    "$json.v?.isNotEmpty()",
    "$ifEmpty($json.v, 'none')",
    "typeof ($json.v ?? [[7]]).first().last()",
    "$input.all().last().json.v",
]
DATES = [
    "2026-05-01",
    "2026-05-01T00:00:00",
    "2026-05-01T00:00:00Z",
    "2026-04-30T22:00:00.000Z",
    "2026-05-01T00:00:00.001+02:00",
    "2026-05-01 00:00",
    "2026-04-30 23:00:00 +01:00",
    "20260501T000000",
    "2026-W18-5",
    "2026-121",
    "2026-05",
    "2026",
    "Thu, 30 Apr 2026 22:00:00 GMT",
    "May 2, 2026",
    "00:00",
    None,
]


def values_of(*expressions: str, name: str = "Edit", **keys: Any) -> Any:
    """Return a node whose field `made` is the list of the expressions' values."""
    fields = [{"name": "made", "type": "array", "value": "={{ [" + ", ".join(expressions) + "] }}"}]
    return node(name, "set", 3.4, {"assignments": {"assignments": fields}}, **keys)


def when(kind: str, operation: str, right: Any, version: int = 2, validation: str = "strict") -> Any:
    operator = {"type": kind, "operation": operation, "singleValue": right == ""}
    condition = {"leftValue": "={{ $json.v }}", "rightValue": right, "operator": operator}
    options = {"version": version, "typeValidation": validation, "caseSensitive": True}
    conditions = {"options": options, "combinator": "and", "conditions": [condition]}
    return node(f"{operation} {validation}", "filter", 2 + version / 10, {"conditions": conditions})


def in_berlin(*nodes: Any) -> Any:
    """Return a workflow in which the trigger leads to each of the nodes."""
    placed = [each | {"position": [200, 100 * at]} for at, each in enumerate(nodes)]
    workflow = graph([START, *placed], *[("Start", each["name"]) for each in nodes])
    return {**workflow, "name": "Flow", "settings": {"executionOrder": "v1", "timezone": "Europe/Berlin"}}


def run_at(time: str, parsed: Any, items: Any = ({},)) -> RunResult:
    made = imported(parsed)
    for step in made.workflows["flow"]["nodes"]:
        if step["data"] == {"expression": "formatDate(now())"}:
            step["data"] = {"expression": f'formatDate(parseDate("{time}"))'}
    return run(made, {"items": list(items)})


def comparisons() -> dict[str, tuple[Any, list[Any]]]:
    """Return workflows and their cases, for a comparison with n8n."""
    values = [{"v": each} for each in VALUES] + [{}]
    edits = [
        values_of(each, name=f"E{at}", onError="continueRegularOutput") for at, each in enumerate(EXPRESSIONS)
    ]
    raw = node(
        "Raw", "set", 3.4, {"mode": "raw", "jsonOutput": '={"a": {{ [$json.v] }}, "b": "{{ $json.no }}"}'}
    )
    today = values_of(
        "$today.toFormat('HH:mm:ss.SSS')",
        "`${$now}`.length",
        "$today.plus(1, 'hr').format('T')",
        "$today.minus(2, 'weeks').toUTC().toISO().at(-1)",
        "DateTime.now().zoneName",
        "$now > $today.minus({days: 1})",
    )
    operations = ("equals", "notEquals", "after", "before", "afterOrEquals", "beforeOrEquals")
    dates = [when("dateTime", each, "2026-05-01T00:00:00") for each in operations]
    dates += [when("dateTime", each, "") for each in ("empty", "exists")]
    old = {"conditions": {"dateTime": [{"value1": "={{ $json.v }}", "value2": "2026-05-01T00:00:00Z"}]}}
    numbers = [when("number", "empty", "", 3), when("number", "equals", 0, 3, "loose")]
    return {
        "expressions": (in_berlin(*edits, raw), [values]),
        "now": (
            in_berlin(today, when("dateTime", "before", "={{ $now }}")),
            [[{"v": "2020"}, {"v": "2999"}]],
        ),
        "dates": (in_berlin(*dates), [[{"v": each} for each in DATES] + [{}]]),
        "not dates": (
            in_berlin(dates[2]),
            [[{"v": each}] for each in ("", "soon", "2026-13-01", 1777593600000)],
        ),
        "dates of version 1": (
            in_berlin(node("Old", "if", 1, old)),
            [[{"v": "2026-05-02"}, {"v": "2026-05-01"}, {"v": 1800000000000}], [{}]],
        ),
        "blank numbers": (in_berlin(*numbers), [[{"v": each} for each in ("", " ", [], 0, 1, None)]]),
    }


def model_calls(credentials: Any = None) -> dict[str, Any]:
    """Return a workflow for each kind of model call, whose node has the name Ask."""
    options = {"temperature": 0.5, "maxTokens": 9, "topP": 0.25}
    located = {"__rl": True, "mode": "id", "value": "small"}

    def langchain(name: str, kind: str, version: float, parameters: Any) -> Any:
        return node(name, kind, version, parameters, credentials=credentials or {}) | {
            "type": LANGCHAIN + kind
        }

    def with_model(kind: str, version: float, parameters: Any) -> Any:
        prompt = {"promptType": "define", "text": "=Name {a} {{ $json.v }}"}
        workflow = line(langchain("Ask", kind, version, prompt | parameters))
        workflow["nodes"].append(
            langchain("Model", "lmChatOpenAi", 1.2, {"model": located, "options": options})
        )
        link = {"node": "Ask", "type": "ai_languageModel", "index": 0}
        workflow["connections"]["Model"] = {"ai_languageModel": [[link]]}
        return workflow

    earlier = [{"message": "Be brief."}, {"type": "AIMessagePromptTemplate", "message": "={{ $json.v }}?"}]
    messages = [{"role": "system", "content": "Be brief."}, {"content": "=Name {a} {{ $json.v }}"}]
    direct = {"modelId": located, "messages": {"values": messages}, "options": options}
    return {
        "chain": with_model("chainLlm", 1.7, {"messages": {"messageValues": earlier}}),
        "agent": with_model("agent", 2.2, {"options": {"systemMessage": "Be brief."}}),
        "openai": line(langchain("Ask", "openAi", 1.8, direct)),
    }


def run_with_model(parsed: Any, url: str, items: Any) -> RunResult:
    from node.worker.python_steps.user_steps import load_step_types

    made = imported(parsed)
    for step in made.workflows["flow"]["nodes"]:
        if step["type"] == "llm.chat":
            step["type"], step["data"]["connection"] = "connected_llm.chat", url
    return run(made, {"items": items}, step_types=load_step_types(["tests.importers.n8n_model"]))
