"""Formats the results as the table in docs/internals/benchmarks.md."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from statistics import median
from typing import Any, Final

from benchmarks.peers.measurement import WAITING, WORKLOADS, Workload
from benchmarks.peers.systems import System

BEGIN: Final = "<!-- python -m benchmarks.peers --docs writes from here -->"
END: Final = "<!-- to here -->"
BUSY_PERCENT: Final = 20
SPEED_TARGETS: Final = {"w1": 4.5, "w2p": 4.0, "w2": 4.0, "w3": 4.0, "w4": 3.0, "w5": 3.0}
"""The project's goal for each workload, as a multiple of Restate's speed."""
MEMORY_TARGET: Final = 0.5
_PAIRS: Final = (("thaiyyal", "restate"), ("thaiyyal-3", "restate-3"))


def table_of(report: Mapping[str, Any], systems: Sequence[System]) -> str:
    """Return Markdown with the test conditions, the results (best in bold), and a description of each system."""
    lines = [
        circumstances(report),
        "",
        *_ratios_to_restate(report),
        "| workload | system | median (lowest to highest) | p50 / p95 ms | CPU % of a core | memory MiB |",
        "| --- | --- | --- | --- | --- | --- |",
    ]
    for nodes in sorted({system.nodes for system in systems}):
        for workload in WORKLOADS:
            lines += _rows(workload, report, [system for system in systems if system.nodes == nodes])
    lines += ["", "| system | version | when it answers | processes |", "| --- | --- | --- | --- |"]
    lines += [f"| {_name(s)} | {s.version} | {s.durability} | {s.processes} |" for s in systems]
    return "\n".join(lines) + "\n"


def circumstances(report: Mapping[str, Any]) -> str:
    at, settings = report["machine"], report["settings"]
    others = [run["others_percent"] for run in report["runs"].values()] or [0.0]
    python = at["python_of_nodes"].split()[0].rstrip(",")
    text = (
        f"Each figure comes from {settings['rounds']} runs of {settings['seconds']:g} s, at commit {at['commit']}."
        f" The machine had {at['cores']} cores ({at['cpu']}), {at['memory_gib']:.0f} GiB and Linux {at['kernel']}.\n"
        f"Thaiyyal Node ran on Python {python}. The other systems used Python {at['python']}.\n"
        f"Between the runs, unrelated processes used {min(others):.0f} to {max(others):.0f} % of the CPU"
    )
    if median(others) > BUSY_PERCENT:
        return f"{text}: **the machine was busy**, so these figures do not show which system is faster."
    return f"{text}."


def _ratios_to_restate(report: Mapping[str, Any]) -> list[str]:
    """Return a table of speed and memory relative to Restate, or nothing if a system has no result."""
    lines = [
        "The first table shows the speed and memory of Thaiyyal Node as a multiple of Restate's. For W5, speed is the",
        f"inverse of latency. The target for memory is at most {MEMORY_TARGET:g}. A missed target is in *italics*.",
        "",
        "| workload | speed target | speed, 1 node | speed, 3 nodes | memory, 1 node | memory, 3 nodes |",
        "| --- | --- | --- | --- | --- | --- |",
    ]
    for workload in sorted(WORKLOADS, key=lambda each: list(SPEED_TARGETS).index(each.name)):
        target, speeds, memories = SPEED_TARGETS[workload.name], [], []
        for pair in _PAIRS:
            runs = [[each for each in figures_of(report, name, workload) if "value" in each] for name in pair]
            if not all(runs):
                return []
            ours, theirs = (median(each["value"] for each in good) for good in runs)
            speed = theirs / ours if workload.unit == "ms" else ours / theirs
            ours, theirs = (median(sum(each["memory_mib"].values()) for each in good) for good in runs)
            speeds.append(format_ratio(speed, is_met=speed >= target))
            memories.append(format_ratio(ours / theirs, is_met=ours / theirs <= MEMORY_TARGET))
        lines.append(f"| {workload.title} | {target:g} | {' | '.join(speeds + memories)} |")
    return [*lines, ""]


def format_ratio(value: float, *, is_met: bool) -> str:
    return f"{value:.2f}" if is_met else f"*{value:.2f}*"


def figures_of(report: Mapping[str, Any], system: str, workload: Workload) -> list[dict[str, Any]]:
    """Return the result of each round in which the system ran the workload."""
    runs = [run["workloads"] for key, run in report["runs"].items() if key.split("/")[0] == system]
    return [run[workload.name] for run in runs if workload.name in run]


def _rows(workload: Workload, report: Mapping[str, Any], systems: Sequence[System]) -> list[str]:
    """Return the rows for one workload, best first."""
    measured: list[tuple[float, System, list[dict[str, Any]]]] = []
    failed: list[str] = []
    for system in systems:
        figures = figures_of(report, system.name, workload)
        good = [each for each in figures if "value" in each]
        if good:
            measured.append((median(each["value"] for each in good), system, good))
        elif figures:
            failed.append(f"| {workload.title} | {_name(system)} | failed: {figures[0]['failed']} | | | |")
    measured.sort(key=lambda row: row[0], reverse=workload.unit != "ms")
    return [
        _row(workload, system, good, best=place == 0) for place, (_, system, good) in enumerate(measured)
    ] + failed


def _row(workload: Workload, system: System, good: Sequence[Mapping[str, Any]], *, best: bool) -> str:
    values = [each["value"] for each in good]
    value = f"{_number(median(values))} {workload.unit}"
    if best:
        value = f"**{value}**"
    if len(values) > 1:
        value += f" ({_number(min(values))} to {_number(max(values))})"
    reached = median(each["executions"] for each in good)
    if workload.name == "w4" and reached < WAITING:
        value += f"; {reached:,.0f} in the time it had"
    latency = " / ".join(
        _number(median(each["latency"][name] for each in good)) for name in ("p50_ms", "p95_ms")
    )
    cells = workload.title, _name(system), value, latency, _parts(good, "cpu_percent")
    return f"| {' | '.join(cells)} | {_parts(good, 'memory_mib')} |"


def _name(system: System) -> str:
    return system.title if system.nodes == 1 else f"{system.title}, {system.nodes} nodes"


def _number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.1f}"


def _parts(good: Sequence[Mapping[str, Any]], figure: str) -> str:
    return ", ".join(f"{part} {median(each[figure][part] for each in good):.0f}" for part in good[0][figure])


def replace_in(page: Path, table: str, begin: str = BEGIN) -> None:
    """Replace the text between the marker `begin` and the next `END` with the table."""
    before, _, rest = page.read_text().partition(begin)
    _, _, after = rest.partition(END)
    page.write_text(f"{before}{begin}\n\n{table}\n{END}{after}")
