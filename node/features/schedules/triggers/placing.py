"""Which node does which duty. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from node.features.schedules.triggers.wire import Duty


def placed(
    fitting: Mapping[Duty, Sequence[str]], before: Mapping[Duty, str], failed: Mapping[Duty, Sequence[str]]
) -> dict[Duty, str]:
    """A duty stays where it is, unless that node does not fit any more, has `failed` at it, or reads two more than
    another. Then nobody has it until the next call: so its holder can acknowledge what it has started."""

    def nodes_for(duty: Duty) -> Sequence[str]:
        avoided = failed.get(duty)
        return (avoided and [node for node in fitting[duty] if node not in avoided]) or fitting[duty]

    found = {duty: node for duty, node in before.items() if duty in fitting and node in nodes_for(duty)}
    load = Counter(node for duty, node in found.items() if duty[2] is not None)
    kept = list(found)
    for duty in sorted(fitting, key=lambda duty: len(fitting[duty])):
        if duty not in found and fitting[duty]:
            node = min(nodes_for(duty), key=load.__getitem__)
            load[node] += duty[2] is not None
            if duty not in before:
                found[duty] = node
    least = min([load[node] for nodes in set(map(tuple, fitting.values())) for node in nodes], default=0)
    for duty in kept:
        if duty[2] is None or load[found[duty]] < least + 2:
            continue
        other = min(nodes_for(duty), key=load.__getitem__)
        if load[found[duty]] >= load[other] + 2:
            load[found.pop(duty)] -= 1
            load[other] += 1
    return found
