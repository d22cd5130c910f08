"""Scenarios for steps that request memory on a real node.

To test limits that the kernel enforces, run this module with `python -m` and the argument `small` or `full`.
"""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path
from typing import Any, NamedTuple

from cli.cluster.member_output import limits_lines
from tests.support.nodes.node_process import NodeProcess, run_cli
from tests.waiting import eventually
from thaiyyal._transport.decoding import decode_all
from thaiyyal.api.cluster import Member

MIB = 1024 * 1024
WAIT_S = 600.0  # An emulated machine is slow.


class Scale(NamedTuple):
    """Memory sizes in MiB: the node's capacity (0 to detect it), and the request and actual use of each step."""

    offered: int
    asked: int
    taken: int


SMALL = Scale(offered=512, asked=200, taken=128)
FULL = Scale(offered=8192, asked=3328, taken=3072)


def options(scale: Scale) -> tuple[str, ...]:
    """Return the options of `start`. There are enough CPUs for all four steps, so they wait only for memory."""
    memory = f",memory={scale.offered}MiB" if scale.offered else ""
    return (
        "--slots",
        "1",
        "--load",
        "tests.support.resource_limits.steps",
        "--resources",
        f"cpu=4,gpu=1{memory}",
    )


def four_steps_run_two_at_a_time_and_only_a_step_over_its_limit_is_killed(
    node: NodeProcess, folder: Path, scale: Scale, limits: str
) -> None:
    """The step that exceeds its limit runs alongside the last two steps and a step in an ordinary slot."""

    def occupying(name: str, asked: int | None) -> str:
        taken = scale.taken if asked else 1
        return _start(
            node, asked, mib=taken, says=str(folder / f"has-{name}"), until=str(folder / f"go-{name}")
        )

    def having() -> set[str]:
        return {path.name.removeprefix("has-") for path in folder.glob("has-?")}

    ids = {name: occupying(name, scale.asked) for name in "abcd"}
    eventually(lambda: len(having()) >= 2, timeout_s=WAIT_S)
    first = having()
    (member,) = node.request("GET", "/v1/cluster/members")["members"]
    assert (member["limits"], member["reserved"]) == (limits, {"cpu": 2, "memory": 2 * scale.asked * MIB}), (
        member
    )
    assert 2 * scale.asked <= member["offered"]["memory"] / MIB < 3 * scale.asked, member
    for name in first:
        (folder / f"go-{name}").touch()
    ids["slot"] = occupying("slot", None)
    eventually(lambda: len(having()) == 4 and (folder / "has-slot").exists(), timeout_s=WAIT_S)

    greedy = _ended(node, _start(node, 100, mib=400, until=str(folder / "never")))
    assert (greedy["status"], greedy["error"]["code"]) == ("failed", "out_of_memory"), greedy
    assert "100 MiB" in greedy["error"]["message"], greedy

    for name in ids:
        (folder / f"go-{name}").touch()
    ended = {name: _ended(node, id) for name, id in ids.items()}
    assert {each["status"] for each in ended.values()} == {"completed"}, ended
    runs = {name: each["final_output"] for name, each in ended.items()}
    assert all(str(run["pid"]) == (folder / f"has-{name}").read_text() for name, run in runs.items())
    four = [runs[name] for name in "abcd"]
    assert max(sum(other["began"] <= run["began"] < other["ended"] for other in four) for run in four) == 2
    assert len({run["pid"] for run in runs.values()}) == 5
    assert ended["a"]["usage"]["memory_peak_bytes"] >= scale.taken * MIB, ended["a"]
    assert not [line for line in node.events() if line.get("event") == "worker.runner_lost"]


def members_command_shows_limits(node: NodeProcess, limits: str) -> None:
    shown = run_cli("cluster", "members", node=node, timeout_s=WAIT_S)
    (member,) = decode_all(Member, node.request("GET", "/v1/cluster/members")["members"])
    assert (member.limits, bool(member.no_kernel_limits_reason)) == (limits, limits == "watched"), member
    (line,) = limits_lines([member])
    assert line in shown.stderr, shown
    assert ",gpu=0/1" in shown.stdout, shown


def _start(node: NodeProcess, asked_mib: int | None, **data: Any) -> str:
    policy: dict[str, Any] = {"retry": {"max_attempts": 1}, "timeout_s": WAIT_S}
    if asked_mib:
        policy["resources"] = {"cpu": 1, "memory": f"{asked_mib}MiB"}
    workflow = {
        "language": 2,
        "nodes": [{"id": "it", "type": "occupy", "data": data, "policy": policy}],
        "edges": [],
    }
    return str(node.request("POST", "/v1/executions", {"workflow": workflow}, timeout_s=WAIT_S)["id"])


def _ended(node: NodeProcess, id: str) -> Any:
    def look() -> Any:
        found = node.request("GET", f"/v1/executions/{id}?wait_s=20&steps=1", timeout_s=WAIT_S)
        return found if found["finished_at"] else None

    return eventually(look, timeout_s=WAIT_S)


def main() -> None:
    scale = {"small": SMALL, "full": FULL._replace(offered=0)}[sys.argv[1]]
    folder = Path(tempfile.mkdtemp())
    node = NodeProcess(folder / "node", *options(scale))
    try:
        node.start()
        four_steps_run_two_at_a_time_and_only_a_step_over_its_limit_is_killed(node, folder, scale, "kernel")
        members_command_shows_limits(node, "kernel")
    except BaseException:
        print(node.log_text()[-6000:])
        raise


if __name__ == "__main__":
    main()
