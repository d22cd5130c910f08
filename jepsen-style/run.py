#!/usr/bin/env python3
"""Injects faults into a cluster while clients use it, and checks that its guarantees hold.

    python jepsen-style/run.py --time 60 --seed 7
    python jepsen-style/run.py --nodes 5 --faults kill-leader,partition-ring --workloads register,effects
    python jepsen-style/run.py --workloads isolation --faults none
    python jepsen-style/run.py --workloads stalls --faults stall-disk,stall-node,stall-process
    python jepsen-style/run.py --regions 2,2,1 --delays 80,150,200 --faults region-lost,region-cut,region-slow
    python jepsen-style/run.py --partitions 3 --regions 2,2,1 --delays 80,150,200

The nodes are real processes in separate network namespaces, which needs root. All workloads run at once, and faults
occur one after another. The cluster is then healed, and all accepted work must finish. Exit status:

- 0: every guarantee held
- 1: a guarantee was violated
- 2: a verdict is unknown, because there was too little evidence or a checker timed out
- 3: the run itself failed, and the message says what is missing
"""

from __future__ import annotations

import argparse
import math
import random
import sys
import tempfile
import traceback
from collections.abc import Sequence
from pathlib import Path
from typing import Final

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from broken import BREAKS
from lab.cell import Outcome, Plan, run_cell
from lab.cluster import cluster
from lab.faults import STALLS
from lab.layout import Layout
from lab.network import LabRefused
from lab.nodes import NodeTrouble
from lab.options import add_regions, faults_of, layout_of, names_in
from workloads.base import Workload
from workloads.cancel import Cancel
from workloads.decisions import Decisions
from workloads.effects import Effects
from workloads.executions import Executions
from workloads.handlers import Handlers
from workloads.history import History
from workloads.isolation import Isolation
from workloads.membership import Membership
from workloads.payments import Payments
from workloads.placed import Placed
from workloads.queue import Queue
from workloads.reads import Reads
from workloads.register import Register
from workloads.schedules import Schedules
from workloads.signals import Signals
from workloads.stalls import Stalls
from workloads.timers import Timers
from workloads.trips import Trips
from workloads.values import Values
from workloads.verdicts import exit_status, word

workers_max: Final = 100  # all hosts are in one /24
_KINDS: Final[tuple[type[Workload], ...]] = (
    Register, Handlers, Executions, Effects, Payments, Trips, Signals, Timers, Schedules, Cancel, Queue, History,
    Membership,
)  # fmt: skip
WORKLOADS: Final = {kind.name: kind for kind in _KINDS}
REGION_WORKLOADS: Final[dict[str, type[Workload]]] = {
    kind.name: kind for kind in (Values, Placed, Reads, Decisions)
}
SEPARATE_WORKLOADS: Final[dict[str, type[Workload]]] = {kind.name: kind for kind in (Isolation, Stalls)}
"""Workloads that allow no in-doubt write, and so cannot run with all faults."""


def workloads_for(layout: Layout | None) -> dict[str, type[Workload]]:
    """Return the workloads that `all` selects for this layout."""
    return WORKLOADS | (REGION_WORKLOADS if layout and len(layout.names) > 1 else {})


def one_run(arguments: argparse.Namespace, directory: Path) -> Outcome:
    """Run once on a cluster of its own."""
    with cluster(
        directory,
        voters=arguments.nodes,
        workers=arguments.workers,
        faults=arguments.faults,
        seed=arguments.seed,
        broken=arguments.broken or "none",
        layout=arguments.layout,
        partitions=arguments.partitions,
    ) as made:
        for name, reason in made.left_out.items():
            print(f"left out: {name}: {reason}")
        for name, reason in made.milder.items():
            print(f"milder: {name}: {reason}")
        kinds = workloads_for(arguments.layout) | SEPARATE_WORKLOADS
        plan = Plan(
            workloads={name: kinds[name] for name in arguments.workloads},
            faults=[name for name in arguments.faults if name not in made.left_out],
            time_s=arguments.time,
            seed=arguments.seed,
        )
        outcome = run_cell(made, directory, plan)
        return Outcome(outcome.verdicts | {"ends": made.stop()}, outcome.figures)


def main(given: Sequence[str] | None = None) -> int:
    """Run the command; returns its exit status."""
    arguments = read_arguments(given)
    directory = arguments.out or Path(tempfile.mkdtemp(prefix="thaiyyal-lab-"))
    directory.mkdir(parents=True, exist_ok=True)
    try:
        outcome = one_run(arguments, directory)
    except LabRefused as error:
        print(f"not possible here: {error}", file=sys.stderr)
        return 3
    except NodeTrouble as error:
        print(f"the run failed: {error}", file=sys.stderr)
        return 3
    except KeyboardInterrupt:
        print("the run was interrupted", file=sys.stderr)
        return 3
    except Exception:
        traceback.print_exc()
        return 3
    finally:
        print(f"history, logs and report.html are in {directory}")
    for name, reasons in outcome.verdicts.items():
        seen = outcome.figures["seen"].get(name, {}) if not reasons else {}
        print(f"{name:12} {word(reasons)}", "; ".join(f"{count} {what}" for what, count in seen.items()))
        for line in reasons[:10]:
            print(f"    {line}")
    return exit_status(outcome.verdicts)


def read_arguments(given: Sequence[str] | None) -> argparse.Namespace:
    """Parse the arguments, adding `layout` and expanding name lists. Exit if they are inconsistent."""
    parser = _parser()
    arguments = parser.parse_args(given)
    layout = arguments.layout = layout_of(parser, arguments)
    arguments.nodes = sum(layout.voters) if layout else arguments.nodes or 3
    arguments.faults = faults_of(parser, arguments.faults, layout)
    if not 0 <= arguments.workers <= workers_max:
        parser.error(f"--workers: 0 to {workers_max}")
    if arguments.time is None:  # A move between regions takes long, and many faults make it start again.
        arguments.time = 180.0 if arguments.partitions > 1 and arguments.delays else 60.0
    if not 0 < arguments.time < math.inf:
        parser.error("--time: more than 0 seconds")
    known = list(workloads_for(layout))
    if arguments.workloads == "all":
        arguments.workloads = known
        return arguments
    names = names_in(
        parser, "--workloads", arguments.workloads, [*WORKLOADS, *REGION_WORKLOADS, *SEPARATE_WORKLOADS]
    )
    if Isolation.name in names and arguments.faults:
        parser.error(
            "--workloads isolation needs --faults none, because a lost node leaves payments in doubt"
        )
    if Stalls.name in names and (Payments.name in names or not set(arguments.faults) <= STALLS.keys()):
        parser.error(f"--workloads stalls runs without payments, and only with --faults {','.join(STALLS)}")
    if wrong := [name for name in names if name in REGION_WORKLOADS and name not in known]:
        parser.error(f"--workloads {','.join(wrong)}: there must be several regions, such as --regions 2,2,1")
    arguments.workloads = list(dict.fromkeys([*names, Decisions.name] if Decisions.name in known else names))
    return arguments


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description=__doc__.split("\n")[0], formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--nodes", type=int, choices=(1, 3, 5, 7), help="that may vote; default: 3")
    add_regions(parser)
    parser.add_argument(
        "--partitions", type=int, choices=range(1, 9), default=1, metavar="1..8",
        help="the number of partitions; with several, the workloads' tenant moves between them all the time",
    )  # fmt: skip
    parser.add_argument("--workers", type=int, default=1)
    parser.add_argument("--workloads", default="all", metavar="NAMES|all")
    parser.add_argument("--faults", default="all", metavar="NAMES|all|none")
    parser.add_argument(
        "--time", type=float, metavar="SECONDS", help="default: 60, or 180 with --partitions and --delays"
    )
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 30))
    parser.add_argument("--out", type=Path, help="a directory for what the run leaves; default: a new one")
    parser.add_argument(
        "--broken", choices=BREAKS, help="nodes that break a promise on purpose: it must be seen"
    )
    return parser


if __name__ == "__main__":
    sys.exit(main())
