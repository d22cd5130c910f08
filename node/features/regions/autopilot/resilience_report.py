"""Pure functions that explain whether the cluster survives the loss of any region, and what it lacks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Sequence

from msgspec import Struct

from node.cluster.membership.autopilot import (
    AutopilotMemory,
    ClusterObservation,
    VoterCandidate,
    is_eligible_voter,
    majority,
)
from node.cluster.membership.survival import RegionVote, fatal_regions
from node.features.regions.autopilot.voter_placement import NEW_REGION, SuggestedNode


class ResilienceReport(Struct, frozen=True, kw_only=True):
    """The leader's report on regions. Each text is a sentence without a final period."""

    survives: bool  # whether the working voters survive the loss of any region
    fatal: list[str]  # regions whose loss stops the cluster; "" is the unnamed one
    missing: list[str]  # reasons and advice; empty if it survives
    home: str  # "" if not chosen yet; the leader then stays where it is
    home_reason: str
    warnings: list[str]  # about `--home`
    plans: list[str]  # changes that wait for the cluster to be stable


def region_display_name(region: str) -> str:
    """Return a region's name for use in a sentence. "No region" would invert the sentence's meaning."""
    return region or "the unnamed region"


def join_names(regions: Iterable[str], word: str = "or") -> str:
    """Join names in the form `a, b or c`."""
    *first, last = map(region_display_name, regions)
    return f"{', '.join(first)} {word} {last}" if first else last


def start_command(region: str, *, is_witness: bool) -> str:
    """Return the command that starts a missing node."""
    place = f" --region {region}" if region else ""
    return f"thaiyyal-node start --join …{place}" + " --role witness" * is_witness


def fatal_now(now: ClusterObservation, memory: AutopilotMemory, *, stopped: str = "") -> list[str]:
    """Return the regions whose loss would stop the cluster now, assuming that the node `stopped` is down."""
    return fatal_regions(
        RegionVote(seat.region, seat.id != stopped and _works(seat, memory), seat.is_witness)
        for seat in now.seats
        if seat.vote == "voter"
    )


def _works(seat: VoterCandidate, memory: AutopilotMemory) -> bool:
    return seat.member and memory.health[seat.id].working


def describe_shortfall(
    now: ClusterObservation, memory: AutopilotMemory, *, regions: Collection[str], voters: int
) -> list[str]:
    """Explain why the cluster would not survive the loss of some region, and what to do.

    `regions` covers all members, including workers. `voters` is the `--voters` setting.
    """
    if not fatal_now(now, memory):
        return []
    if voters == 1:
        return [
            "with --voters 1, the cluster survives no failure: start the nodes that have the voter role "
            "without that option"
        ]
    return [*_advice(now, memory, regions), *_single_region_majority_warnings(now)]


def _single_region_majority_warnings(now: ClusterObservation) -> list[str]:
    """Warn if one region holds a majority, which risks data loss. This is omitted if only one region can vote."""
    votes = Counter(seat.region for seat in now.seats if seat.vote == "voter")
    if len({seat.region for seat in now.seats if seat.member}) < 2:
        return []
    return [
        f"{region_display_name(region)} alone has a majority of the votes: the latest acknowledged writes may "
        "exist only there, and are lost if that region never comes back"
        for region, count in votes.items()
        if count >= majority(votes.total())
    ]


def _advice(now: ClusterObservation, memory: AutopilotMemory, regions: Collection[str]) -> list[str]:
    texts = _nodes_missing([seat for seat in now.seats if is_eligible_voter(seat)], regions)
    silent = [
        f"{seat.id} ({region_display_name(seat.region)})"
        for seat in now.seats
        if seat.member and seat.vote == "voter" and not _works(seat, memory)
    ]
    if silent:
        does, it = ("does", "it") if len(silent) == 1 else ("do", "them")
        texts.append(
            f"of the voters, {join_names(silent, 'and')} {does} not respond or keep up: restart {it}"
        )
    if texts:
        return texts
    living = [seat for seat in now.seats if is_eligible_voter(seat) and (seat.alive or seat.vote == "voter")]
    if _nodes_missing(living, regions):
        down = {seat.region for seat in now.seats if is_eligible_voter(seat) and seat not in living}
        lacking = down - {seat.region for seat in living if not seat.is_witness} or down
        return [
            f"nodes with the voter role are down in {join_names(sorted(lacking), 'and')}: restart or replace them"
        ]
    return [
        "the cluster has enough nodes, and is promoting them to voters: `thaiyyal-node status` shows the progress"
    ]


def _nodes_missing(seats: list[VoterCandidate], regions: Collection[str]) -> list[str]:
    """Describe the nodes that would still be missing if all of `seats` were voters."""
    voting = sorted({seat.region for seat in seats})
    leading = sorted({seat.region for seat in seats if not seat.is_witness})
    only_workers = sorted(set(regions) - {*voting, ""})
    witness = start_command(only_workers[0] if len(voting) == 2 and only_workers else "NAME", is_witness=True)
    if not leading:
        return [f"no remaining node can be the leader: {start_command('NAME', is_witness=False)}"]
    if len(voting) == 1:
        texts = [
            f"all nodes with the voter role are in {region_display_name(voting[0])}. Add one in a second "
            f"region ({start_command('NAME', is_witness=False)}), and a small witness in a third ({witness})"
        ]
    elif len(leading) == 1:
        where = "another region" if len(voting) > 2 else "a third region"
        texts = [
            f"only nodes in {region_display_name(leading[0])} can be the leader, and a witness cannot replace "
            f"them. Add one node that is not a witness in {where}: {start_command('NAME', is_witness=False)}"
        ]
    elif len(voting) == 2:
        texts = [
            f"with only {join_names(voting, 'and')}, no placement of voters survives the loss of either "
            f"region. Add one small witness in any other region: {witness}"
        ]
    else:
        return []
    if only_workers:
        has = "has" if len(only_workers) == 1 else "have"
        texts.append(
            f"{join_names(only_workers, 'and')} {has} only nodes that cannot vote (workers or draining nodes)"
        )
    return texts


def cost_of_stopping(now: ClusterObservation, memory: AutopilotMemory, node_id: str) -> str:
    """Describe the resilience that is lost while this voter is stopped and not replaced, or return ""."""
    worse = sorted(set(fatal_now(now, memory, stopped=node_id)) - set(fatal_now(now, memory)))
    if not worse:
        return ""
    return (
        f"without {node_id}, the cluster cannot survive the loss of {join_names(worse)} until the voters are "
        "rebalanced"
    )


def describe_remedy(helpers: Sequence[SuggestedNode], *, cost_of_stopping: str) -> str:
    """Explain which additional node would allow a safe change of voters, when none is possible now."""
    text = (
        "the voters cannot be changed safely: in every sequence of changes, the loss of one more region "
        "could stop the cluster"
    )
    if helpers:
        first = min(helpers, key=lambda helper: (not helper.is_witness, not helper.region))
        places = [
            "a new region" if helper.region == NEW_REGION else helper.region
            for helper in helpers
            if helper.is_witness or not first.is_witness
        ]
        node = "node (a small witness is enough)" if first.is_witness else "node"
        command = start_command(first.region, is_witness=first.is_witness)
        text += f". One more {node} in {join_names(places)} would make the change safe: {command}"
    else:
        text += (
            ". To make the change safe, add a node in the region of the outgoing voter, and a small witness "
            "in a new region: " + start_command(NEW_REGION, is_witness=True)
        )
    if cost_of_stopping:
        text += f". If you stop a draining voter, it loses its vote immediately, but {cost_of_stopping}"
    return text
