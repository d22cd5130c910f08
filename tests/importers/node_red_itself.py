"""Runs the cases in the real Node-RED. `python -m tests.importers.node_red_itself` records the results.

One process gets a copy of each case's nodes. Only importable node types are included, so no node runs a command or
opens a file or port. No flow starts on a timer, and requests go to the test server.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from node.features.importers.converters.node_red import node_types
from tests.importers.node_red.cases import (
    ENV,
    RECORDED,
    TOOLS,
    VERSION,
    Case,
    all_cases,
    echo_server,
    normalize,
)

FOLDER = TOOLS / "node-red"
WAIT_S = 65  # an example has a delay of a minute
_TYPES = {
    *node_types.START_CONVERTERS,
    *node_types.CONVERTERS,
    *node_types.PASS_THROUGH_TYPES,
    "tab",
    "group",
    "subflow",
} - {"mqtt in", "mqtt out"}


def run_in_node_red() -> dict[str, Any]:
    """Return Node-RED's result for each case, by name.

    A result has either the HTTP response in `answer`, or the `debug` output by node ID and the number of uncaught
    `errors`.
    """
    if not (FOLDER / "node_modules" / "node-red").exists():
        options = ["--silent", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix", FOLDER]
        subprocess.run(["npm", "install", *options, f"node-red@{VERSION}"], check=True)
    with echo_server() as address, tempfile.TemporaryDirectory() as folder:
        cases = {f"c{number}-": case for number, case in enumerate(all_cases(address))}
        flows = [node for prefix, case in cases.items() for node in _copied(case, prefix)]
        runs = [[_start(case, id, prefix) for id in case.starts] for prefix, case in cases.items()]
        subprocess.run(
            [shutil.which("node"), Path(__file__).with_suffix(".js"), FOLDER],
            input=json.dumps({"flows": flows, "runs": runs, "wait_s": WAIT_S}).encode(),
            stdout=subprocess.DEVNULL,
            cwd=folder,
            env={"PATH": os.environ["PATH"], "NODE_RED_DISABLE_TELEMETRY": "true", **ENV},
            timeout=WAIT_S + 200,
            check=True,
        )
        output = json.loads(Path(folder, "said.json").read_text())
    return {case.name: normalize(_result_of_case(prefix, output), address) for prefix, case in cases.items()}


def _copied(case: Case, prefix: str) -> list[dict[str, Any]]:
    nodes = [{"z": "tab"} | each if "wires" in each else each for each in case.nodes]
    nodes = [each for each in nodes if each["type"] in _TYPES or each["type"].startswith("subflow:")]
    tabs = {each["z"] for each in nodes if "z" in each} - {each["id"] for each in nodes}
    nodes += [{"id": id, "type": "tab"} for id in sorted(tabs)]
    ids = {each["id"] for each in (*case.nodes, *nodes)}

    def renamed(value: Any, field: str = "") -> Any:
        if isinstance(value, dict):
            return {name: renamed(each, name) for name, each in value.items()}
        if isinstance(value, list):
            return [renamed(each, field) for each in value]
        if field == "type" and value.startswith("subflow:"):
            return value.replace(":", f":{prefix}")
        return (
            prefix + value
            if field in ("id", "z", "g", "wires", "links", "scope", "nodes") and value in ids
            else value
        )

    copies = [{"x": 0, "y": 0} | each if "wires" in each else each for each in renamed(nodes)]
    hosts = set(re.findall(r"://([\w.-]+)", json.dumps([{**each, "info": ""} for each in copies])))
    assert hosts <= {"127.0.0.1"} or all(each["type"] != "http request" for each in copies), hosts
    for node in copies:
        if node["type"] == "inject":
            node |= {"once": False, "repeat": "", "crontab": ""}
        if node["type"] == "debug":
            node |= {"tosidebar": True, "console": False}
        if node["type"] == "http in":
            node["url"] = f"/{prefix}{node['url']}"
    return copies


def _start(case: Case, id: str, prefix: str) -> dict[str, Any]:
    node = case.node(id)
    if node["type"] == "inject":
        return {"inject": prefix + id}
    request = case.request(id)
    path = f"/{prefix}{node['url'].replace(':name', request['query']['name'])}?{urlencode(request['query'])}"
    return {"path": path} | {name: request[name] for name in ("method", "headers", "body") if name in request}


def _result_of_case(prefix: str, said: dict[str, Any]) -> dict[str, Any]:
    for path, answer in said["answers"].items():
        if path.startswith(f"/{prefix}"):
            return {"answer": answer}
    found: dict[str, Any] = {"debug": {}, "errors": 0}
    for line in said["shown"]:
        if line.get("id", "").startswith(prefix) and "level" not in line:
            id = (line.get("_alias") or line["id"]).removeprefix(prefix)
            found["debug"].setdefault(id, []).append(json.loads(json.dumps(_value(line)).replace(prefix, "")))
        elif line.get("id", "").startswith(prefix) and line["level"] == 20:
            found["errors"] += 1
    return found


def _value(line: dict[str, Any]) -> Any:
    if line["format"].startswith("string"):
        return line["msg"]
    return None if line["format"] in ("undefined", "null") else json.loads(line["msg"], object_hook=_plain)


def _plain(value: dict[str, Any]) -> Any:
    if value.get("__enc__") and value["type"] == "error":
        return {name: value["data"][name] for name in ("name", "message")}
    return {name: each for name, each in value.items() if each != {"__enc__": True, "type": "undefined"}}


if __name__ == "__main__":
    lines = [
        f"{json.dumps(name)}: {json.dumps(each, ensure_ascii=False)}"
        for name, each in run_in_node_red().items()
    ]
    RECORDED.parent.mkdir(exist_ok=True)
    RECORDED.write_text("{\n" + ",\n".join(lines) + "\n}\n", encoding="utf-8")
