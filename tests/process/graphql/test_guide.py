"""Runs the commands and the program of docs/reference/graphql.md."""

from __future__ import annotations

import asyncio
import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Any, Final

import aiohttp

from tests.features.graphql.raw_client import RawGraphQLClient
from tests.support.nodes.node_process import ROOT, node
from tests.waiting import eventually

PAGE: Final = (ROOT / "docs/reference/graphql.md").read_text()
BLOCKS: Final = re.findall(r'^```(\w+)(?: title="([^"]+)")?\n(.*?)^```', PAGE, re.M | re.S)


def is_like(found: Any, shown: Any) -> bool:
    """Return whether the actual value matches the documented one, in which `…` matches any string."""
    if isinstance(shown, dict):
        return list(found) == list(shown) and all(is_like(found[name], shown[name]) for name in shown)
    if isinstance(shown, list):
        return len(found) == len(shown) and all(map(is_like, found, shown, strict=True))
    return isinstance(found, str) if shown == "…" else found == shown


def test_every_code_block_of_the_page_is_tested() -> None:
    assert 2 * len(BLOCKS) == PAGE.count("```")
    assert [title or kind for kind, title, _ in BLOCKS] == [
        *("order.json", "failed.graphql", "bash", "answer", "bash", "wall.py", "events.graphql", "bash")
    ]


def test_the_documented_client_settings_are_the_tested_ones() -> None:
    tested = "".join(
        path.read_text() for path in (ROOT / "tests/process/graphql/graphql_clients").glob("*.*[ts]")
    )
    settings = re.findall(r"`(\w+: \{ .*? \})`", PAGE)
    assert len(settings) == 2
    assert [each for each in settings if each not in tested] == []


def test_the_examples_do_what_the_page_says(tmp_path: Path) -> None:
    with node(tmp_path / "data", "--slots", "1") as running:
        here = {title: text.replace("127.0.0.1:7410", running.address) for _, title, text in BLOCKS if title}
        for title, text in here.items():
            (tmp_path / title).write_text(text)
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        environment = os.environ | {"PATH": path, "THAIYYAL_NODE": running.address, "PYTHONPATH": str(ROOT)}

        def last_answer(commands: str) -> Any:
            script = commands.replace("http://127.0.0.1:7410", running.address)
            ran = subprocess.run(
                ["/bin/bash", "-ec", script],
                cwd=tmp_path,
                env=environment,
                capture_output=True,
                text=True,
                timeout=100,
            )
            assert ran.returncode == 0, ran.stderr
            return json.loads(ran.stdout[[*re.finditer(r"^\{", ran.stdout, re.M)][-1].start() :])

        first, by_curl, trusted = [text for kind, _, text in BLOCKS if kind == "bash"]
        execution = last_answer(first)["data"]["executions"]["edges"][0]["node"]["id"]
        eventually(  # Workers send log lines in the background.
            lambda: running.request("GET", f"/v1/executions/{execution}/logs")["lines"], what="the log line"
        )
        answer = last_answer(first)
        assert is_like(answer, json.loads(here["answer"])), json.dumps(answer)
        assert last_answer(by_curl)["data"]["members"][0]["vote"] == "LEADER"
        assert is_like(last_answer(trusted), json.loads(here["answer"]))

        async def followed(operation: str) -> list[Any]:
            variables = {"id": execution}
            body = {"query": here["events.graphql"], "operationName": operation, "variables": variables}
            async with (
                aiohttp.ClientSession() as http,
                RawGraphQLClient(http, running).stream(body) as stream,
            ):
                return [each["data"] for each in await stream.rest()]

        assert asyncio.run(followed("Events"))[-1]["events"]["type"] == "execution_failed"
        assert asyncio.run(followed("Lines")) == [{"logs": {"step": "note", "text": "3 teas"}}]

        printed = tmp_path / "printed"
        with printed.open("w") as output:
            dashboard = subprocess.Popen(
                [sys.executable, "wall.py"], cwd=tmp_path, env=environment, stdout=output
            )
        try:
            eventually(lambda: "1 executions" in printed.read_text(), what="the picture")
            running.request("POST", "/v1/executions", {"workflow_id": "order"})
            running.kill()
            running.start()
            running.request("POST", "/v1/executions", {"workflow_id": "order"})
            eventually(lambda: "3 executions" in printed.read_text(), what="both starts")
        finally:
            dashboard.kill()
            dashboard.wait()
