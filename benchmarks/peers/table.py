"""Formats the results as the table in docs/concepts/comparison.md."""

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


def table_of(report: Mapping[str, Any], systems: Sequence[System]) -> str:
    """Return Markdown with the test conditions, the results (best in bold), and a description of each system."""
    lines = [
        _circumstances(report),
        "",
        "| workload | system | median (lowest to highest) | p50 / p95 ms | CPU % of a core | memory MiB |",
        "| --- | --- | --- | --- | --- | --- |",
    ]
    for nodes in sorted({system.nodes for system in systems}):
        for workload in WORKLOADS:
            lines += _rows(workload, report, [system for system in systems if system.nodes == nodes])
    lines += ["", "| system | version | when it answers | processes |", "| --- | --- | --- | --- |"]
    lines += [f"| {_name(s)} | {s.version} | {s.durability} | {s.processes} |" for s in systems]
    return "\n".join(lines) + "\n"


def _circumstances(report: Mapping[str, Any]) -> str:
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


def _rows(workload: Workload, report: Mapping[str, Any], systems: Sequence[System]) -> list[str]:
    """Return the rows for one workload, best first."""
    measured: list[tuple[float, System, list[dict[str, Any]]]] = []
    failed: list[str] = []
    for system in systems:
        runs = [run["workloads"] for key, run in report["runs"].items() if key.split("/")[0] == system.name]
        figures = [run[workload.name] for run in runs if workload.name in run]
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


def replace_in(page: Path, table: str) -> None:
    """Replace the text between the `BEGIN` and `END` markers with the table."""
    before, _, rest = page.read_text().partition(BEGIN)
    _, _, after = rest.partition(END)
    page.write_text(f"{before}{BEGIN}\n\n{table}\n{END}{after}")
