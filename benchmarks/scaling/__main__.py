"""Simulates the peak throughput of clusters of 10 to 1,000 hosts, with 1 to 64 Raft groups.

python -m benchmarks.scaling --measure    write transition costs to costs.json (minutes)
python -m benchmarks.scaling              simulate with those costs (one minute)
"""

from __future__ import annotations

import argparse
import json
from pathlib import Path
from typing import Any, Final

import uvloop

from benchmarks.growth.plot import log_plot
from benchmarks.harness.report import machine, print_table, write_json
from benchmarks.scaling.measurement import measure_costs
from benchmarks.scaling.simulation import Costs, Outcome, World, simulate

_FILE: Final = Path("benchmarks/scaling/costs.json")
_PLOT: Final = Path("docs/assets/growth/scaling.svg")
_HOSTS: Final = (10, 30, 100, 300, 1000)
_GROUPS: Final = (1, 4, 16, 64)
_SATURATED: Final = 0.9


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--measure", action="store_true")
    parser.add_argument("--executions", type=int, default=4000, help="of a measurement")
    parser.add_argument("--cores", type=int, default=8, help="of a host")
    parser.add_argument("--work-ms", type=float, default=0.0, help="processor time of a task")
    parser.add_argument("--tasks", type=int, default=1, help="of an execution, one after the other")
    parser.add_argument("--file", type=Path, default=_FILE)
    parser.add_argument("--plot", type=Path, default=_PLOT)
    chosen = parser.parse_args()
    if chosen.measure:
        found = uvloop.run(measure_costs(chosen.executions))
        write_json(chosen.file, {"costs": found, "machine": machine()})
        print_table("one transition", list(found.items()))
        return
    found = json.loads(chosen.file.read_text())["costs"]
    costs = Costs(*[found[name] / 1e6 for name in Costs._fields])
    _compare(costs, found)
    lines: dict[str, dict[float, float]] = {}
    print("| hosts | " + " | ".join(map(_groups, _GROUPS)) + " |\n" + "| --- " * (len(_GROUPS) + 1) + "|")
    for hosts in _HOSTS:
        cells = [f"{hosts:,}"]
        for groups in _GROUPS:
            world = World(hosts, groups, cores=chosen.cores, tasks=chosen.tasks, work_s=chosen.work_ms / 1000)
            outcome = _saturated(world, costs)
            lines.setdefault(_groups(groups), {})[hosts] = outcome.per_second
            cells.append(f"{outcome.per_second:,.0f} {_bottleneck(outcome)}")
        print(f"| {' | '.join(cells)} |", flush=True)
    chosen.plot.parent.mkdir(parents=True, exist_ok=True)
    chosen.plot.write_text(log_plot("Executions a second at most", f"hosts with {chosen.cores} cores", lines))


def _saturated(world: World, costs: Costs) -> Outcome:
    """Simulate at least a few thousand executions, with enough clients to saturate the cluster."""
    of_loops = world.groups / (costs.start + world.tasks * costs.task)
    each = costs.api + costs.start + 2 * costs.follower_start
    each += world.tasks * (costs.task + costs.runner + world.work_s + 2 * costs.follower_task)
    most = min(of_loops, world.hosts * world.cores / each)
    clients = int(most * (1 + world.tasks) * (0.005 + world.work_s)) + 64
    return simulate(world, costs, clients=clients, seconds=max(4 * clients, 2000) / most)


def _groups(count: int) -> str:
    return f"{count} group{'s' if count > 1 else ''}"


def _bottleneck(outcome: Outcome) -> str:
    """Return "L" if the leaders are saturated, otherwise "H" for hosts."""
    return "L" if outcome.loops >= _SATURATED else "H"


def _compare(costs: Costs, found: dict[str, Any]) -> None:
    """Compare the simulation with the measured cluster: three nodes, two cores, and 64 clients."""
    here = World(hosts=1, groups=1, cores=2, network_s=0.000_05)
    outcome = simulate(here, costs, clients=64, seconds=1.0)
    measured_rate = found["executions a second, follower asked"]
    print(
        f"three nodes on two cores: simulated {outcome.per_second:,.0f}/s, measured {measured_rate:,.0f}/s\n"
    )


if __name__ == "__main__":
    main()
