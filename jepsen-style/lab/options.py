"""The region and fault options that run.py, matrix.py, and soak.py share."""

from __future__ import annotations

import argparse
from collections.abc import Callable, Sequence
from typing import Any

from lab.faults import FAULTS, GONE, MIX, REGION_FAULTS, STALLS
from lab.layout import Layout


def add_regions(parser: argparse.ArgumentParser) -> None:
    """Add the `--regions` and `--delays` options, which `layout_of` reads."""
    parser.add_argument(
        "--regions",
        type=_numbers(int, "2,2,1"),
        metavar="2,2,1",
        help="the voters of each region; a single one in the last of three or more is a witness",
    )
    parser.add_argument(
        "--delays",
        type=_numbers(float, "80,150,200"),
        metavar="80,150,200",
        help="round trips in ms between the regions 1-2, 1-3, …, 2-3, …; default: none",
    )


def layout_of(parser: argparse.ArgumentParser, arguments: argparse.Namespace) -> Layout | None:
    """Return the layout, or None without `--regions`. Exit if the options are inconsistent."""
    if arguments.regions is None:
        if arguments.delays is not None:
            parser.error("--delays are between regions: give --regions too, such as 2,2,1")
        return None
    if arguments.nodes is not None:
        parser.error("--regions says how many vote: leave out --nodes")
    try:
        layout = Layout(arguments.regions, arguments.delays or ())
    except ValueError as error:
        parser.error(f"--regions and --delays: {error}")
    if len(layout.voters) >= 3 and 2 * max(layout.voters) > sum(layout.voters):
        parser.error(
            f"--regions: with three regions the autopilot gives none a majority, so {layout} would not all vote; "
            "2,1 is a cluster that does not survive the loss of its first region"
        )
    return layout


def faults_of(parser: argparse.ArgumentParser, text: str, layout: Layout | None) -> list[str]:
    """Parse `--faults`. With several regions, `all` includes the region faults, except for permanent loss."""
    is_spread = layout is not None and len(layout.names) > 1
    if text == "all":
        return [*FAULTS, MIX, *(name for name in REGION_FAULTS if is_spread and name != GONE)]
    names = names_in(parser, "--faults", text, [*FAULTS, MIX, *STALLS, *REGION_FAULTS])
    if not is_spread and (wrong := [name for name in names if name in REGION_FAULTS]):
        parser.error(f"--faults {','.join(wrong)}: there must be several regions, such as --regions 2,2,1")
    return names


def names_in(parser: argparse.ArgumentParser, option: str, text: str, known: Sequence[str]) -> list[str]:
    """Parse an option whose value is `none` or a comma-separated list of `known` names."""
    names = [name for name in text.split(",") if name != "none"]
    if unknown := sorted(set(names) - set(known)):
        parser.error(f"{option}: no {', '.join(map(repr, unknown))}; there are {', '.join(known)}")
    return names


def _numbers(kind: Callable[[str], Any], example: str) -> Callable[[str], tuple[Any, ...]]:
    def parse(text: str) -> tuple[Any, ...]:
        try:
            return tuple(kind(part) for part in text.split(","))
        except ValueError:
            raise argparse.ArgumentTypeError(
                f"{text!r} is not numbers with commas, such as {example}"
            ) from None

    return parse
