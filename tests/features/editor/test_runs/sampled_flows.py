"""Workflows for the tests of samples."""

from __future__ import annotations

from typing import Any

Tree = dict[str, Any]


def step(id: str, type: str, policy: Tree | None = None, **data: Any) -> Tree:
    return {"id": id, "type": type, "data": data} | ({"policy": policy} if policy else {})


def flow(*steps: Tree, edges: str = "", **more: Any) -> Tree:
    """Return a definition whose `edges` are written `a>b loop.item>c`."""
    pairs = [
        (*source.partition(".")[::2], target) for source, target in (e.split(">") for e in edges.split())
    ]
    links = [{"source": source, "sourceHandle": port or None, "target": to} for source, port, to in pairs]
    return {"language": 2, "nodes": list(steps), "edges": links} | more


def post(id: str, url: str = "https://shop.example/", policy: Tree | None = None, **data: Any) -> Tree:
    return step(id, "http", policy, method="POST", url=url, **data)


def fails(code: str) -> Tree:
    return {"$error": {"code": code, "message": f"{code}!"}}


ORDERS = flow(
    step("read", "postgres.query", connection="shop", sql="select '{{1,2},{3,4}}'", day="{{ inputs.day }}"),
    step("each", "for_each"),
    post("send", "https://shop.example/{{ item.id }}", headers={"Authorization": "{{ secrets.shop.token }}"}),
    step("excuse", "set", values={"why": "{{ input.error.code }}"}),
    step("nap", "delay", duration="24h"),
    step("boss", "approval", {"concurrency": {"max": 1}}, timeout="7d", remind="24h", title="Of {{ now() }}"),
    post("tell", body="{{ input.title }} {{ link('approval:boss') }}"),
    step(
        "end", "set", values={"sent": "{{ node.each.results }}", "by": "{{ input.by }}", "at": "{{ now() }}"}
    ),
    step("no", "fail", code="rejected"),
    edges="read>each each.item>send send.error>excuse each.done>nap nap>boss boss.remind>tell "
    "boss.approved>end boss.rejected>no",
    workflow_id="orders",
    inputs={"day": {"type": "string", "default": "monday"}},
)
NIGHT: Tree = {
    "now": "2026-03-02T08:00:00Z",
    "results": {
        "read": [{"id": 7}, {"id": 8}],
        "send": [{"ok": True}, fails("http_status")],
        "boss": {"approved": True, "by": "ann", "$reminders": 2},
        "tell": {"$each": "sent"},
    },
    "expect": {"by": "ann", "at": "2026-03-02T08:00:00Z"},
}


def hostile(url: str) -> dict[str, Tree]:
    """Return workflows that try to make the step `out` send a request, or to hide that it was reached."""
    get = {"id": "out", "type": "http", "data": {"url": url}}
    out, caught, items = post("out", url), step("caught", "set", values={}), [1, 2]
    retries = {"retry": {"max_attempts": 1000}, "on_exhausted": "dead_letter"}
    test_run = {"step": None, "workflow": {}, "on_sample": True}
    return {
        "a GET": flow(get),
        "a POST that says it is pure": flow(post("out", url, {"effect": "pure"})),
        "a type that is inferred": flow({"id": "out", "data": {"url": url}}),
        "the key of a trial": flow(out, _trial=test_run, _samples={"results": {"out": 1}}),
        "given values by default": flow(
            out,
            _trial=test_run,
            inputs={"$given:$sample": {"type": "object", "default": {"results": {"out": 1}}}},
        ),
        "an error port": flow(out, caught, edges="out.error>caught"),
        "guards": flow(out, step("r", "retry"), step("t", "try_catch"), edges="out>r r>t"),
        "retries and dead letters": flow(post("out", url, retries)),
        "loops that tolerate and catch": flow(
            step("outer", "for_each", items=items, tolerated_failures=9),
            step("inner", "for_each", retries, items=items, tolerated_failures=9),
            out,
            caught,
            edges="outer.item>inner inner.item>out inner.error>caught",
        ),
        "a child": flow(step("out", "sub_workflow", workflow_id="sender")),
        "a Python step that writes": flow(step("out", "book", {"effect": "pure"}, order=1)),
        "the same as a task": flow(step("out", "task", step="book", args={"order": 1})),
        "level 1": {"nodes": [get | {"policy": {"effect": "pure"}}], "edges": []},
        "level 1 in other letters": {"NODES": [{"ID": "out", "Type": "http", "DATA": {"URL": url}}]},
        "level 1 with steps of trials": {"nodes": [step("out", "$given"), get | {"id": "z"}], "_trial": {}},
    }
