"""Generates workflows in both language versions that pass classified values on in every way that the
language allows.
"""

from __future__ import annotations

from random import Random
from typing import Any, NamedTuple

from node.language.classification.propagation import validate_classification
from node.language.messages import WorkflowClassification
from tests.property.language.classified_runs import CLINIC, DIAGNOSIS

Json = dict[str, Any]
INPUTS = ("email", "iban", "amount")


class Case(NamedTuple):
    """A generated test case.

    `workflows` holds `main` and the workflows that it may start. `kept` is the separately stored classification of a
    `main` in language version 1.
    """

    workflows: dict[str, Json]
    kept: WorkflowClassification | None

    def unmarked(self) -> dict[str, Json]:
        return {
            name: {
                "language": workflow["language"],
                "nodes": [{key: node[key] for key in ("id", "type", "data")} for node in workflow["nodes"]],
                "edges": workflow["edges"],
            }
            for name, workflow in self.workflows.items()
        }


def case_of(rng: Random) -> Case:
    """Generate a case. Sub-workflows use the same input names as `main`, with different values."""
    if rng.random() < 0.2:
        main = _level1(rng, brings=True)
        steps = {node["id"]: "health" for node in main["nodes"] if node["type"] == "http"}
        return Case({"main": main}, validate_classification(["context.email"], {"iban": "payment"}, steps))
    workflows = {"main": _Level2(rng, "child").workflow(6)}
    if rng.random() < 0.85:
        workflows["main"] |= {"subject": "inputs.email", "inputs": {"iban": {"class": "payment"}}}
    for parent, name, starts in (("main", "child", "grandchild"), ("child", "grandchild", "")):
        if all(node["type"] != "sub_workflow" for node in workflows[parent]["nodes"]):
            break
        workflows[name] = (
            _level1(rng, brings=False) if rng.random() < 0.2 else _Level2(rng, starts).workflow(3)
        )
    return Case(workflows, None)


class _Level2:
    def __init__(self, rng: Random, starts: str) -> None:
        self.rng, self.starts = rng, starts
        # Favour one group of steps, so that a value stored by one step is likely to be read by another.
        self.liked = rng.randrange(4, 8)
        self.nodes: list[Json] = []
        self.edges: list[Json] = []

    def workflow(self, count_max: int) -> Json:
        self.row(None, [], 0, count_max)
        return {"language": 2, "nodes": self.nodes, "edges": self.edges}

    def add(self, kind: str, data: Json, *sources: tuple[str, str | None], **marks: Any) -> str:
        id = f"s{len(self.nodes)}"
        self.nodes.append({"id": id, "type": kind, "data": data, **marks})
        self.edges += [{"source": source, "target": id, "sourceHandle": port} for source, port in sources]
        return id

    def row(self, entry: tuple[str, str] | None, outer: list[str], depth: int, count_max: int) -> None:
        """Add the steps of one scope as a chain, which orders their access to the shared state."""
        rng, own = self.rng, list[str]()
        sources: list[tuple[str, str | None]] = [entry] if entry else []
        for _ in range(rng.randint(1, count_max)):
            if own and rng.random() < 0.25:
                sources.insert(rng.randint(0, 1), (rng.choice(own), None))
            kind, data, classification = self.step(outer + own, depth)
            if kind in ("map", "filter", "reduce", "reverse"):
                sources = [
                    (self.add("expression", {"expression": f"[{self.value(outer + own)}]"}, *sources), None)
                ]
            id = self.add(kind, data, *sources, **classification)
            if port := {"for_each": "item", "while_loop": "body", "approval": "remind"}.get(kind):
                self.row((id, port), outer + own, depth + 1, 3)
            own.append(id)
            sources = [(id, "true"), (id, "false")] if kind == "condition" else [(id, None)]
            if (chance := rng.random()) < 0.15:
                watched = self.add("retry", {"max_attempts": 2}, (id, None)) if chance < 0.04 else id
                fallback = {"fallback_value": f"{{{{ {self.value(outer + own)} }}}}"}
                sources = [(self.add("try_catch", fallback, (watched, None)), None)]
            elif chance < 0.55 or kind == "fail":
                sources.append((id, "error"))

    def value(self, known: list[str]) -> str:
        """Return a random expression that cannot fail."""
        rng, name = self.rng, self.rng.choice(INPUTS)
        forms = [
            ["1", "index", "inputs.amount"],
            [f"inputs.{name}", f"context.{name}", f"inputs['{name}']"],
            ["input", "input", "item", "value", "error", "results", "map([1], (x, i, input) => input)"],
            [f"node.{id}" for id in known] or ["inputs.iban"],
            ["item", "loop", "loop.outer.item"],
            [
                "inputs",
                f"inputs['' + '{name}']",
                "values(context)",
                "context.c",
                "variables.v",
                "values(variables)",
            ],
        ]
        return f"({rng.choice(rng.choice(forms))} ?? 0)"

    def step(self, known: list[str], depth: int) -> tuple[str, Json, Json]:
        """Return the type, data and classification of a random step.

        A step with the class `none` either fails or returns a result that does not depend on its input.
        """
        rng, one, other = self.rng, self.value(known), self.value(known)
        a, b, health = f"{{{{ {one} }}}}", f"{{{{ {other} }}}}", {"class": "health"}
        key = rng.choice(["k", "k", "of {{ slice(string(inputs.iban ?? 0), 0, 40) }}"])
        pure: list[tuple[str, Json]] = [
            ("expression", {"expression": one}),
            ("expression", {"expression": f"length(string({one}))"}),
            ("set", {"values": {"value": a, "text": f"is {b}"}}),
            ("text_input", {"text": f"is {a}"}),
            ("condition", {"condition": f"{one} == 1"}),
            ("switch", {"cases": [{"when": f"{one} == 1", "output_path": "a"}, {"is_default": True}]}),
            ("map", {"expression": one}),
            ("filter", {"condition": f"length(string({one})) % 2 == 0"}),
            ("reduce", {"expression": f"[accumulator, {one}]", "initial_value": b}),
            ("zip", {"arrays": [[a], [b]]}),
            ("format", {"output_type": "JSON"}),
            ("join", {"join_strategy": "all"}),
            ("log", {"message": f"is {a}", "level": "debug"}),
            *[(kind, {}) for kind in ("reverse", "renderer", "parallel")],
        ]
        outside: list[tuple[str, Json, Json]] = [
            ("http", {"url": CLINIC + rng.choice(["", "400"])}, health),
            ("http", {"url": "https://a.example/" + rng.choice(["", "400"]), "method": "PUT", "body": a}, {}),
            ("echo", {"a": a}, {}),
            ("task", {"step": "echo", "args": {"a": a}}, {}),
            ("wait_signal", {"name": DIAGNOSIS}, health),
            ("delay", {"duration": "1s"}, {}),
            ("rate_limiter", {"max_requests": 1000, "per_duration": "1s", "key": key}, {}),
            ("fail", {"message": f"no {a} but {b}"}, {}),
            ("expression", {"expression": f"length([{one}])"}, {"class": "none"}),
            ("expression", {"expression": f"number('x' + string({one}))"}, {"class": "none"}),
        ]
        groups = [[(kind, data, Json()) for kind, data in pure]] * 2 + [outside] * 2
        groups.append(
            [("cache", {"cache_op": op, "cache_key": key, "ttl": "24h"}, {}) for op in ("get", "set")]
        )
        if depth < 2:
            each = {"items": [a, b], "tolerated_failures": rng.choice([0, 2])}
            approval = {
                "title": f"{a} or {b}",
                "text": b,
                "show": {"a": b, "b": 1},
                "remind": "40s",
                "timeout": "1m",
            }
            loops: list[tuple[str, Json, Json]] = [
                ("for_each", each, {}),
                ("for_each", each, {"subject": "'person ' + string(index)"}),
                ("while_loop", {"condition": "index < 2"}, {}),
                ("approval", approval, {}),
            ]
            groups.append(loops)
        if not depth:
            groups.append([(kind, data, {}) for kind, data in _on_state(rng, a)])
        if self.starts:
            given = rng.choice([{"iban": a, "email": b, "amount": 1}, f"{{{{ {{amount: {one}}} }}}}", None])
            groups.append([("sub_workflow", {"workflow_id": self.starts, "inputs": given}, {})])
        return rng.choice(groups[self.liked % len(groups)] if rng.random() < 0.4 else rng.choice(groups))


def _on_state(rng: Random, value: str) -> list[tuple[str, Json]]:
    context = {"context_name": rng.choice(["c", "amount"]), "context_value": value}
    return [
        *[("variable", {"var_name": "v", "var_op": op}) for op in ("set", "set", "get")],
        *[("accumulator", {"accum_op": "array"})] * 2,
        ("counter", {"counter_op": "increment"}),
        ("context_variable", context),
        ("context_constant", context),
    ]


def _level1(rng: Random, *, brings: bool) -> Json:
    nodes: list[Json] = [{"id": "s0", "type": "number", "data": {"value": 1}}]
    edges = []
    for at in range(1, rng.randint(2, 10)):
        name, earlier = rng.choice(INPUTS), f"s{rng.randrange(at)}"
        texts = [f"context.{name}", f"node.{earlier}", f"node.{earlier}.result", "input", "variables.v"]
        passing: list[tuple[str, Json]] = [
            *[("cache", {"cache_op": op, "cache_key": "k"}) for op in ("get", "set")],
            ("condition", {"condition": f"{rng.choice(texts)} == 1"}),
            ("delay", {"duration": "1s"}),
            ("range", {"start": 1, "end": 2}),
            ("map", {"expression": rng.choice(texts)}),
            ("http", {"url": CLINIC}) if brings else ("renderer", {}),
            ("try_catch", {}),
            ("echo", {}),
        ]
        computing = [("expression", {"expression": text}) for text in (*texts, texts[0], "v.length + 1")]
        kind, data = rng.choice(rng.choice([computing, passing, _on_state(rng, "c")]))
        nodes.append({"id": f"s{at}", "type": kind, "data": data})
        edges.append({"source": f"s{rng.choice([at - 1, at - 1, rng.randrange(at)])}", "target": f"s{at}"})
    return {"language": 1, "nodes": nodes, "edges": edges}
