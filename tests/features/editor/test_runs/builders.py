"""Compact builders for workflow definitions."""

from __future__ import annotations

from itertools import pairwise
from typing import Any


def build_workflow(
    steps: dict[str, Any], edges: str = "", *, level: int = 2, pins: Any = None, **more: Any
) -> Any:
    """Return a definition. Each step is an expression or (type, data), and edges are written `a>b>c a.port>d`."""
    nodes = []
    for step_id, step in steps.items():
        kind, data = ("expression", {"expression": step}) if isinstance(step, str) else step
        nodes.append({"id": step_id, "type": kind, "data": data})
    links = []
    for chain in edges.split():
        parts = chain.split(">")
        for source, target in pairwise(parts):
            name, _, port = source.partition(".")
            links.append({"source": name, "target": target.partition(".")[0], "sourceHandle": port or None})
    samples = {"_samples": {"results": pins}} if pins is not None else {}
    return {"language": level, "nodes": nodes, "edges": links, **samples, **more}


def post(url: str, body: Any = None) -> tuple[str, Any]:
    return "http", {"url": url, "method": "POST", "body": body or {"n": 1}}


def problems(answer: Any) -> dict[str, str]:
    return {each["path"]: each["message"] for each in answer["problems"]}
