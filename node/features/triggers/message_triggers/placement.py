"""Chooses the node for each assignment. This module does no I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from node.features.triggers.message_triggers.wire import AssignmentKey


def place_assignments(
    eligible: Mapping[AssignmentKey, Sequence[str]],
    before: Mapping[AssignmentKey, str],
    failed: Mapping[AssignmentKey, Sequence[str]],
) -> dict[AssignmentKey, str]:
    """Return the node for each assignment.

    An assignment stays on its node unless that node is no longer eligible, has `failed` at it, or reads at least two
    more partitions than another. An assignment that moves has no node until the next call, so that its previous holder
    can acknowledge the messages that it has started.
    """

    def nodes_for(assignment: AssignmentKey) -> Sequence[str]:
        avoided = failed.get(assignment)
        return (avoided and [node for node in eligible[assignment] if node not in avoided]) or eligible[
            assignment
        ]

    found = {
        assignment: node
        for assignment, node in before.items()
        if assignment in eligible and node in nodes_for(assignment)
    }
    load = Counter(node for assignment, node in found.items() if assignment[2] is not None)
    retained = list(found)
    for assignment in sorted(eligible, key=lambda assignment: len(eligible[assignment])):
        if assignment not in found and eligible[assignment]:
            node = min(nodes_for(assignment), key=load.__getitem__)
            load[node] += assignment[2] is not None
            if assignment not in before:
                found[assignment] = node
    least = min([load[node] for nodes in set(map(tuple, eligible.values())) for node in nodes], default=0)
    for assignment in retained:
        if assignment[2] is None or load[found[assignment]] < least + 2:
            continue
        other = min(nodes_for(assignment), key=load.__getitem__)
        if load[found[assignment]] >= load[other] + 2:
            load[found.pop(assignment)] -= 1
            load[other] += 1
    return found
