"""Tests `debug` and `fork`, interactively and in scripts, on example executions with a planted wrong value."""

from __future__ import annotations

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest
from pyrage import x25519

from tests.support.nodes import fork_server
from tests.support.nodes.node_process import ROOT, NodeProcess, run_cli
from tests.support.rigs.classified_data import node_options
from tests.support.samples.planted_faults import (
    FAULTS,
    PlantedFaults,
    definition,
    drive_to_completion,
    planted,
)
from tests.support.system.terminal import Screen
from tests.transcripts import Transcribed, transcribed
from tests.waiting import eventually
from thaiyyal import ApiError, NotRecorded

RECORDED_BYTES: Final = 65_536
TYPED: Final = re.compile(r"^\d+> (.*)$", re.MULTILINE)
CULPRITS: Final = {
    "loop": r"extract .* \d+: .*GET \S*/sales-paris\.csv",
    "retry": r'"payed" +charge .* \d+: .*POST \S*/charges',
    "signal": r'"an@example.com" +answer\[0\] .* \d+: .*signal',
    "child": r"extract .* \d+: .*GET \S*/sales-rome\.csv",
    "edited": r"800.* transfer\[1\] .* \d+: .*edited",
}


@pytest.fixture(scope="module")
def five(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PlantedFaults]:
    folder = tmp_path_factory.mktemp("planted")
    with planted(
        folder, *node_options(folder), "--limit", f"recordings_execution_bytes_max={RECORDED_BYTES}"
    ) as made:
        yield made


def script(
    running: NodeProcess, execution_id: str, *lines: str, as_json: bool = False, token: str = ""
) -> tuple[int, str, str]:
    """Run `debug` with these lines as input, and return its exit status, stdout and stderr."""
    command = [*fork_server.AS_SCRIPT, "debug", execution_id, *(["--json"] if as_json else [])]
    with (
        tempfile.TemporaryFile("w+") as typed,
        tempfile.TemporaryFile("w+") as out,
        tempfile.TemporaryFile("w+") as err,
    ):
        typed.write("\n".join(lines))
        typed.seek(0)
        env = (
            os.environ | {"THAIYYAL_NODE": running.address} | ({"THAIYYAL_API_TOKEN": token} if token else {})
        )
        status = fork_server.start(
            command, cwd=ROOT, env=env, streams=[each.fileno() for each in (typed, out, err)]
        ).wait(60)
        out.seek(0)
        err.seek(0)
        return status, out.read(), err.read()


def json_responses(running: NodeProcess, execution_id: str, *lines: str) -> list[Any]:
    status, out, err = script(running, execution_id, *lines, as_json=True)
    assert status == 0, err
    return [json.loads(line) for line in out.splitlines()]


def event_summary(moment: Any) -> tuple[str, str | None, list[int]]:
    return moment["event"]["type"], moment["event"].get("step"), moment["path"]


def seq_of(five: PlantedFaults, name: str) -> int:
    """Return the sequence number of the event that produces the wrong value."""
    fault = FAULTS[name]
    wanted = ("step_completed", fault.step, fault.path)
    return next(
        each.seq
        for each in five.client.history(five.ids[name])
        if (each.type, each.step, each.path) == wanted
    )


def without_size(message: str) -> str:
    return re.sub(r"[\d.]+ (bytes|[kKM]i?B)\b", "<size>", message)


def wait_shown(screen: Screen, pattern: str) -> None:
    eventually(lambda: re.search(pattern, screen.text()), what=pattern, every_s=0.01)


@pytest.mark.parametrize("name", FAULTS)
def test_first_and_origin_find_the_planted_fault(five: PlantedFaults, name: str) -> None:
    fault, at = FAULTS[name], seq_of(five, name)
    lines = f"first {fault.shows}", fault.expression, f"origin {fault.expression}"
    status, out, err = script(five.node, five.ids[name], *lines)
    assert status == 0, err
    assert out.startswith(f"{fault.workflow} v1 · completed · ")
    assert f"\n{at}  step_completed {fault.step}" in out
    assert f"\n{at}> {fault.expression}\n{json.dumps(fault.value)}\n" in out
    assert re.search(CULPRITS[name], out.partition("> origin")[2]), out


def test_an_interactive_session_finds_the_fault_using_tab_and_enter_despite_a_typo(
    five: PlantedFaults,
) -> None:
    at, screen = seq_of(five, "loop"), Screen(70)
    env = {name: value for name, value in os.environ.items() if name not in ("COLUMNS", "LINES")}
    env |= {"THAIYYAL_NODE": five.node.address, "TERM": "xterm", "INPUTRC": os.devnull}
    process = fork_server.start(
        [*fork_server.AS_SCRIPT, "debug", five.ids["loop"][-8:]],
        cwd=ROOT,
        env=env,
        streams=[screen.theirs] * 3,
    )
    try:
        wait_shown(screen, r"\n34>$")
        for keys, shown in (
            ("fir\tnode.conv\t.euros < 0\n", rf"(?s)step_completed convert\[2\].*-90.*\n{at}>$"),
            ("origin node.convert.euros\n", rf"(?s)\bGET\b.*\n{at}>$"),
            ("1 + * 2\n", rf"\n  1 \+ \* 2\n      \^\n{at}>$"),
            ("back\n", rf"\n{at - 1}>$"),
            ("\n", rf"\n{at - 2}>$"),
            ("\x1b[A\n", rf"\n{at - 3}>$"),
            ("node.rows\n", rf"…\n{at - 3}>$"),
        ):
            screen.type(keys)
            wait_shown(screen, shown)
        os.kill(five.node.pid, signal.SIGSTOP)
        try:
            screen.type("goto 1\n")
            wait_shown(screen, r"goto 1\n$")
            process.send_signal(signal.SIGINT)
            wait_shown(screen, rf"(?s)goto 1\n.*{at - 3}>$")
        finally:
            os.kill(five.node.pid, signal.SIGCONT)
        screen.type("\x04")
        assert process.wait(30) == 0
    finally:
        process.kill()
        process.wait()
        screen.close()
    assert max(map(len, screen.text().splitlines())) <= 70


def test_into_stays_within_an_iteration_and_enters_a_child_and_out_returns(five: PlantedFaults) -> None:
    lines = ["into each_shop[1]", "next", "into", "goto convert[0]", "item.amount", "out", "next 99", "out"]
    began, waits, child, _, amount, back, end, outside = json_responses(five.node, five.ids["child"], *lines)
    assert [event_summary(began), event_summary(waits)] == [
        ("step_scheduled", "sales", [1]),
        ("step_waiting", "sales", [1]),
    ]
    assert (child["parent"], child["inputs"]["file"], amount["value"]) == (
        began["id"],
        "sales-rome.csv",
        4550,
    )
    assert (back["id"], back["at"]) == (waits["id"], waits["at"])
    assert event_summary(end) == ("step_completed", "shop", [1])
    assert event_summary(outside) == ("execution_completed", None, [])
    parent, loop = json_responses(five.node, child["id"], "out", "out")
    assert (parent["at"], event_summary(loop)) == (waits["at"], ("step_completed", "each_shop", []))


@pytest.mark.parametrize(
    ("line", "status", "said"),
    [
        ("next", 1, transcribed()),
        ("goto 999", 4, transcribed(18)),
        ("first node.charge.status == 'paid'", 1, transcribed(18)),
        ("orgin x", 4, transcribed("origin")),
        ("fork --inputs -", 2, transcribed()),
    ],
)
def test_a_script_ends_at_its_first_failure(
    five: PlantedFaults, line: str, status: int, said: Transcribed
) -> None:
    ended, out, err = script(five.node, five.ids["retry"], "# why?", "", line, "back")
    assert (ended, out.splitlines()[1:]) == (status, [f"18> {line}"])
    assert err == said


def test_one_event_is_shown_without_an_interactive_session(five: PlantedFaults) -> None:
    execution_id, at = five.ids["edited"], seq_of(five, "edited")
    shown = run_cli("debug", execution_id, "--at", str(at), "--step", "transfer", node=five.node).stdout
    assert re.search(r'\nitem +\[1\] \{.*"closed account"', shown)
    assert re.search(r'input = \{.*"amount": 800', shown)
    other = json.loads(
        run_cli("debug", execution_id, "--at", str(at), "--path", "0", "--json", node=five.node).stdout
    )
    assert other == five.client.at(execution_id, at, path=[0]).raw
    assert other["node_results"]["paid"]["amount"] == 120


def test_stepping_through_a_live_execution_reaches_new_events(five: PlantedFaults) -> None:
    inputs = {"alarm": "fire", "on_call": ["ann@example.com"], "answer_within": "1h"}
    execution_id = five.client.start(workflow_id="incident", inputs=inputs).id
    next(
        event
        for event in five.client.events(execution_id)
        if event.step == "answer" and event.type == "step_waiting"
    )
    screen, (reading, writing) = Screen(), os.pipe()
    env = os.environ | {"THAIYYAL_NODE": five.node.address}
    streams = [reading, screen.theirs, screen.theirs]
    process = fork_server.start(
        [*fork_server.AS_SCRIPT, "debug", execution_id], cwd=ROOT, env=env, streams=streams
    )
    with open(writing, "w") as typed:
        wait_shown(screen, r"incident v1 .* 12 ")
        drive_to_completion(five.client, execution_id)
        typed.write("next\ngoto taken\n")
    assert process.wait(30) == 0
    os.close(reading)
    screen.close()
    assert re.search(r"(?s)13  signal_received.*step_completed taken", screen.text())


def test_a_fork_from_the_debugger_sends_the_writes_that_its_dry_run_listed(
    five: PlantedFaults, tmp_path: Path
) -> None:
    fixed = definition("etl")
    fixed["nodes"][-1]["data"]["values"]["checked"] = True
    (tmp_path / "fixed.json").write_text(json.dumps(fixed))
    fork = f"""fork --workflow {tmp_path}/fixed.json --result 'convert[2]={{"item": "soap", "euros": 90}}'"""
    before = len(five.services.calls)
    lines = f"first {FAULTS['loop'].shows}", f"{fork} --dry-run", f"{fork} --paused --yes"
    _, forecast, [forked] = json_responses(five.node, five.ids["loop"], *lines)
    assert [each["step"] for each in forecast["writes_again"]] == ["load"]
    assert (forked["status"], len(five.services.calls)) == ("paused", before)
    five.client.resume(forked["id"])
    result = five.client.wait(forked["id"], timeout_s=30).final_output
    assert (result["euros"], result["checked"]) == (177, True)
    assert [call.method for call in five.services.calls[before:]] == ["PUT"]


def test_a_step_name_accepts_an_iteration_index_everywhere(five: PlantedFaults) -> None:
    lines = (
        "fork convert[2] --dry-run",
        "fork convert --path 2 --dry-run",
        "goto convert[2]",
        "fork convert --dry-run",
    )
    named, with_path, _, present = json_responses(five.node, five.ids["loop"], *lines)
    assert named == with_path == present


def test_brackets_in_a_step_id_are_not_read_as_an_iteration(five: PlantedFaults) -> None:
    workflow = {"language": 2, "nodes": [{"id": "x[0]", "type": "expression", "data": {"expression": "7"}}]}
    shown, forecast = json_responses(
        five.node, five.client.run(workflow).id, "show x[0]", "fork x[0] --dry-run"
    )
    assert (shown["gave"], [each["step"] for each in forecast["runs"]]) == (7, ["x[0]"])


def test_the_client_forks_inside_a_loop_iteration_with_another_version(five: PlantedFaults) -> None:
    fixed = definition("payouts")
    fixed["nodes"][-1]["data"]["expression"] = "input.results.map(each => each.amount)"
    version = five.client.register_workflow(fixed).version
    forked = five.client.fork(five.ids["edited"], "paid", path=[1], version=version, repeat_writes=True)
    assert drive_to_completion(five.client, forked.id).final_output == [120, 800, 95]


def test_client_errors_include_the_last_event_and_the_position(five: PlantedFaults) -> None:
    with pytest.raises(ApiError) as beyond:
        five.client.at(five.ids["retry"], 999)
    with pytest.raises(ApiError) as wrong:
        five.client.evaluate(five.ids["retry"], "1 + * 2")
    assert (beyond.value.status, beyond.value.last_event, wrong.value.position) == (404, 18, 4)


def test_a_truncated_recording_can_be_stepped_through_to_its_end(five: PlantedFaults) -> None:
    steps = [
        {"id": "each", "type": "for_each", "data": {"items": "{{ range(12) }}", "max_concurrency": 1}},
        {"id": "page", "type": "expression", "data": {"expression": "inputs.text + string(item)"}},
    ]
    workflow = {
        "language": 2,
        "nodes": steps,
        "edges": [{"source": "each", "sourceHandle": "item", "target": "page"}],
    }
    execution_id = five.client.run(workflow, inputs={"text": os.urandom(RECORDED_BYTES // 8).hex()}).id
    reached = five.client.at(execution_id)
    with pytest.raises(NotRecorded) as refused:
        five.client.at(execution_id, reached.events)
    assert refused.value.last_event == reached.at < reached.events
    status, out, err = script(five.node, execution_id, "back", "next 99", "next")
    said = out.splitlines()[1]
    assert (status, err) == (1, f"Error: {said}\n")
    assert said.replace(str(reached.at), "<last>") == transcribed("<last>")


def test_a_classified_value_is_shown_as_masked_to_an_unauthorized_user(five: PlantedFaults) -> None:
    workflow = {
        "language": 2,
        "inputs": {"iban": {"type": "string", "class": "payment"}},
        "nodes": [{"id": "order", "type": "set", "data": {"values": {"to": "{{ inputs.iban }}"}}}],
    }
    execution_id = five.client.run(workflow, inputs={"iban": "DE89 3704"}).id
    token = five.client.access.create_token("reader", role="viewer").text or ""
    lines = "show", "origin node.order", "length(inputs.iban)"
    status, out, err = script(five.node, execution_id, *lines, token=token)
    assert (status, "DE89" in out + err, 'iban = "[payment]"' in out) == (0, False, True), err
    assert err == transcribed("[payment]")
    assert 'iban = "DE89 3704"' in script(five.node, execution_id, "show")[1]


def test_the_commands_of_the_guide_print_what_it_says(five: PlantedFaults, tmp_path: Path) -> None:
    """Run the commands of docs/guides/find-a-wrong-value.md in one shell."""
    guide = (ROOT / "docs/guides/find-a-wrong-value.md").read_text()
    (_, workflow), *blocks = re.findall(r"```(\w+)\n(.*?)```", guide, re.DOTALL)
    (tmp_path / "order.json").write_text(workflow)
    commands = ""
    shown: list[str] = []
    for kind, text in blocks:
        if kind == "console":
            command, _, printed = text.removeprefix("$ ").partition("\n")
            text = f"printf '%s\\n' {shlex.join(TYPED.findall(printed))} | {command} > shown-{len(shown)}\n"
            shown.append(printed)
        commands += text
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    ran = subprocess.run(
        ["/bin/bash", "-ec", commands],
        cwd=tmp_path,
        env=os.environ | {"PATH": path, "THAIYYAL_NODE": five.node.address},
        capture_output=True,
        text=True,
        timeout=100,
    )
    assert ran.returncode == 0, ran.stderr
    assert [(tmp_path / f"shown-{number}").read_text() for number in range(len(shown))] == shown
    results = re.findall(r"^result +(\d+)$", ran.stdout, re.MULTILINE)
    assert results == re.findall(r"Its result is (\d+)", guide) == ["47", "50"]


@pytest.mark.parametrize("name", FAULTS if os.environ.get("THAIYYAL_SOAK") else ["child"])
def test_an_exported_file_answers_as_its_node_does(five: PlantedFaults, name: str, tmp_path: Path) -> None:
    file, fault = str(tmp_path / "incident.tnx"), FAULTS[name]
    done = run_cli("debug", five.ids[name][-8:], "--export", file, "--values", "*", node=five.node)
    assert (done.returncode, done.stdout) == (0, ""), done.stderr
    assert without_size(done.stderr) == transcribed(f"{fault.workflow} v1")
    lines = "show", f"first {fault.shows}", f"origin {fault.expression}", "back 2", f"show {fault.step}"
    assert json_responses(five.node, file, *lines) == json_responses(five.node, five.ids[name], *lines)


def test_an_export_is_encrypted_and_redacted_and_overwrites_a_file_only_with_force(
    five: PlantedFaults, tmp_path: Path
) -> None:
    file, key = tmp_path / "incident.tnx", x25519.Identity.generate()
    export = "debug", five.ids["loop"], "--export", str(file), "--for", str(key.to_public())
    file.write_text("mine")
    assert run_cli(*export, node=five.node).returncode == 2
    assert run_cli(*export, "--force", "--values", "node.nothing", node=five.node).returncode == 4
    assert [each.read_text() for each in tmp_path.iterdir()] == ["mine"]
    said = run_cli(*export, "--force", "--values", "node.convert", node=five.node).stderr
    assert without_size(said) == transcribed(1, "node.convert")
    assert file.stat().st_mode & 0o777 == 0o600
    (tmp_path / "key").write_text(str(key))
    shown = run_cli("debug", str(file), "--identity", str(tmp_path / "key"), "--at", "last", node=five.node)
    assert shown.stderr == transcribed("node.convert")
    assert "execution_completed" in shown.stdout
