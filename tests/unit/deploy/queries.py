"""Collects the PromQL queries of the rules, alerts and dashboards in deploy/, and checks the names in them."""

from __future__ import annotations

import importlib.util
import json
import re
import shutil
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

DEPLOY: Final = Path(__file__).parents[3] / "deploy"
PROMETHEUS: Final = DEPLOY / "prometheus"
RULES: Final = PROMETHEUS / "thaiyyal-rules.yml"
ALERTS: Final = PROMETHEUS / "thaiyyal-alerts.yml"
ALERT_TESTS: Final = PROMETHEUS / "thaiyyal-alerts.test.yml"

_promtool: Final = shutil.which("promtool")
needs_promtool: Final = pytest.mark.skipif(
    _promtool is None, reason="promtool is not installed (Debian: the package prometheus)"
)
_OF_PROMETHEUS: Final = {"job", "instance", "le"}
_METRIC: Final = re.compile(r"\b((?:thaiyyal|process|python)_\w+)(?:\{([^}]*)\})?")
_GROUPING: Final = re.compile(r"\b(?:by|on)\s*\(([^)]*)\)")


def rules(path: Path) -> list[dict[str, Any]]:
    """Return all rules in a Prometheus rule file."""
    return [rule for group in yaml.safe_load(path.read_text())["groups"] for rule in group["rules"]]


def panel_queries() -> Iterator[tuple[str, str]]:
    """Yield each panel's dashboard and title, with its query as Prometheus receives it."""
    for path in sorted((DEPLOY / "grafana").glob("*.json")):
        document = json.loads(path.read_text())
        for panel in document["panels"]:
            for target in panel["targets"]:
                yield f"{path.stem}: {panel['title']}", target["expr"].replace("$__rate_interval", "5m")


def every_query() -> Iterator[tuple[str, str]]:
    """Yield `(location, query)` for every rule, alert and panel."""
    for path in (RULES, ALERTS):
        for rule in rules(path):
            yield rule.get("record") or rule["alert"], rule["expr"]
    yield from panel_queries()


def unknown_names(query: str, known: Mapping[str, set[str]]) -> list[str]:
    """Return the query's metrics and labels that are not in `known`, which maps each metric to its labels."""
    found = []
    labels: set[str] = set()
    for name, matchers in _METRIC.findall(query):
        if name not in known:
            found.append(name)
            continue
        labels |= known[name]
        matched = set(re.findall(r"(\w+)\s*(?:=~|!~|!=|=)", matchers or ""))
        found += [f"{name}{{{label}}}" for label in sorted(matched - known[name] - _OF_PROMETHEUS)]
    if labels or _METRIC.search(query):
        grouped = {
            label.strip() for group in _GROUPING.findall(query) for label in group.split(",") if label.strip()
        }
        found += [f"by ({label})" for label in sorted(grouped - labels - _OF_PROMETHEUS)]
    return found


def dashboards() -> Any:
    """Import and return the module that generates the dashboards."""
    spec = importlib.util.spec_from_file_location("dashboards", DEPLOY / "grafana" / "dashboards.py")
    assert spec is not None
    assert spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module
