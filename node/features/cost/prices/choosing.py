"""Which row of the list holds for a node, or for a meter, on a day."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TypeVar

from node.features.cost.prices.state import MeterPrice, NodePrice, Prices

P = TypeVar("P", NodePrice, MeterPrice)


class Chooser:
    """Of one list."""

    def __init__(self, prices: Prices) -> None:
        alike: dict[frozenset[tuple[str, str]], list[NodePrice]] = {}
        for node in prices.nodes:
            alike.setdefault(frozenset(node.labels.items()), []).append(node)
        self._nodes = sorted(alike.items(), key=lambda item: -len(item[0]))
        self._fitting: dict[frozenset[tuple[str, str]], list[list[NodePrice]]] = {}
        self._meters: dict[str, list[MeterPrice]] = {}
        for meter in prices.meters:
            self._meters.setdefault(meter.name, []).append(meter)

    def node(self, labels: Mapping[str, str], day: int) -> NodePrice | None:
        """Of the rows that fit and have begun, the one with the most labels; of as many, those that the list names
        first."""
        has = frozenset(labels.items())
        if has not in self._fitting:
            self._fitting[has] = [rows for wanted, rows in self._nodes if wanted <= has]
        return next((row for rows in self._fitting[has] if (row := _latest(rows, day))), None)

    def meter(self, name: str, day: int) -> MeterPrice | None:
        """None: it has no price, or not yet."""
        return _latest(self._meters.get(name, ()), day)


def _latest(rows: Iterable[P], day: int) -> P | None:
    return max((row for row in rows if row.valid_from <= day), key=lambda row: row.valid_from, default=None)
