"""Validates a user's price list, converts it to `Prices`, and converts it back to JSON."""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from node.errors import Problem, RequestInvalid
from node.features.cost.calendar_days import day_text, parse_day
from node.features.cost.prices.price_list import MeterPrice, NodePrice, Prices
from node.language.policies.resources import CPU, MEMORY, NAME, RESERVED_NAMES, names_max

price_rows_max: Final = 1000
"""The most node and meter rows, counted together."""
price_max: Final = 1_000_000
prices_bytes_max: Final = 512 * 1024
"""The size limit of the list, which is stored as one log entry and one row."""
labels_max: Final = 16
per_max: Final = 10**15
DEFAULT_SHARES: Final = {CPU: "0.5", MEMORY: "0.5"}
_PROBLEMS_MAX: Final = 20
_DECIMAL: Final = re.compile(r"-?(?:[0-9]{1,20}(?:\.[0-9]{1,40})?|\.[0-9]{1,40})")

Text = Annotated[str, Meta(max_length=200)]


class NodePriceBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The hourly price of a node that has all of these `labels`.

    `parts` splits the price between `cpu`, `memory` and countable resources. The shares must add up to 1, and default
    to half CPU and half memory. `valid_from` is a UTC date.
    """

    per_hour: Text
    labels: Annotated[dict[Text, Text], Meta(max_length=labels_max)] = {}
    parts: Annotated[dict[Text, Text], Meta(max_length=names_max + 2)] | None = None
    valid_from: Text | None = None


class MeterPriceBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The price of `per` units of a meter."""

    name: Text
    price: Text
    per: Annotated[int, Meta(ge=1, le=per_max)] = 1
    valid_from: Text | None = None


class PricesBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The request body of `PUT /v1/cost/prices`: the whole list. Amounts and shares are decimal strings, such as
    "0.12". `reprice_past` is the consent to change or remove a price that has already applied.
    """

    currency: Text
    nodes: Annotated[list[NodePriceBody], Meta(max_length=price_rows_max)] = []
    meters: Annotated[list[MeterPriceBody], Meta(max_length=price_rows_max)] = []
    reprice_past: bool = False


def parse_prices(body: PricesBody) -> Prices:
    """Validate and convert a price list. Raises RequestInvalid with the path of each problem."""
    parser = _PriceParser()
    currency = body.currency.strip().upper()
    if not re.fullmatch("[A-Z]{3}", currency):
        parser.add_problem("currency", f"must be a three-letter code such as EUR, got {body.currency!r}")
    if (count := len(body.nodes) + len(body.meters)) > price_rows_max:
        text = f"the list has {count} rows, but at most {price_rows_max} are allowed (limit: price_rows_max)"
        parser.add_problem("nodes", f"{text}; remove the rows that ended before the oldest retained day")
    prices = Prices(
        currency,
        tuple(parser.node(f"nodes[{index}]", row) for index, row in enumerate(body.nodes)),
        tuple(parser.meter(f"meters[{index}]", row) for index, row in enumerate(body.meters)),
    )
    if (size := len(msgspec.msgpack.encode(prices))) > prices_bytes_max:
        text = (
            f"the list has {size} bytes, but at most {prices_bytes_max} are allowed (limit: prices_bytes_max)"
        )
        parser.add_problem("nodes", f"{text}; use fewer labels")
    if problems := parser.problems:
        more = f" (and {len(problems) - 1} more)" if len(problems) > 1 else ""
        text = f"{problems[0].path}: {problems[0].message}{more}"
        raise RequestInvalid(text, code="invalid_value", problems=problems[:_PROBLEMS_MAX])
    return prices


class _PriceParser:
    """Parses price rows and collects all problems, so that one response can report them together."""

    def __init__(self) -> None:
        self.problems: list[Problem] = []
        # Maps (labels or name, start day) to the first row that has them.
        self._row_paths: dict[tuple[object, int], str] = {}

    def add_problem(self, path: str, message: str) -> None:
        self.problems.append(Problem(path=path, message=message))

    def node(self, path: str, row: NodePriceBody) -> NodePrice:
        per_hour = self._decimal(f"{path}.per_hour", row.per_hour, most=price_max, digits=12)
        parts = DEFAULT_SHARES if row.parts is None else self._parts(f"{path}.parts", row.parts)
        day = self._valid_from(path, frozenset(row.labels.items()), "labels", row.valid_from)
        return NodePrice(row.labels, per_hour, parts, day)

    def meter(self, path: str, row: MeterPriceBody) -> MeterPrice:
        if not NAME.fullmatch(row.name):
            text = "must be a name that steps pass to `ctx.meter`: at most 40 lowercase letters, digits and _"
            self.add_problem(f"{path}.name", f"{text}, got {row.name[:50]!r}")
        price = self._decimal(f"{path}.price", row.price, most=price_max, digits=12)
        return MeterPrice(row.name, price, row.per, self._valid_from(path, row.name, "name", row.valid_from))

    def _parts(self, path: str, given: dict[str, str]) -> dict[str, str]:
        before = len(self.problems)
        for name in given:
            if name not in DEFAULT_SHARES and (name in RESERVED_NAMES or not NAME.fullmatch(name)):
                self.add_problem(
                    path,
                    f"{name[:50]!r} is not a valid part: use cpu, memory, or a countable resource such as gpu",
                )
        parts = {
            name: self._decimal(f"{path}.{name}", text, most=1, digits=9) for name, text in given.items()
        }
        if len(self.problems) == before and (whole := sum(map(Decimal, parts.values()))) != 1:
            text = "are shares of the price, such as cpu 0.6 and memory 0.4, and must add up to 1"
            self.add_problem(path, f"{text}; these add up to {whole}")
        return parts

    def _decimal(self, path: str, written: str, *, most: int, digits: int) -> str:
        text = written.strip()
        if not _DECIMAL.fullmatch(text):
            message = "must be a decimal number such as 0.12, with a point and without a unit"
        elif not 0 <= (number := Decimal(text)) <= most:
            message = f"must be from 0 to {most}"
        elif len(text.partition(".")[2].rstrip("0")) > digits:
            message = f"must have at most {digits} decimal places"
        else:
            return f"{number.copy_abs():f}"
        self.add_problem(path, f"{message}, got {written[:50]!r}")
        return "0"

    def _valid_from(self, path: str, of: object, same: str, written: str | None) -> int:
        try:
            day = 0 if written is None else parse_day(written.strip())
        except ValueError as error:
            self.add_problem(f"{path}.valid_from", str(error))
            return 0
        if (other := self._row_paths.setdefault((of, day), path)) != path:
            when = f"from {day_text(day)}" if day else "from the beginning"
            text = f"overlaps with {other}, which has the same {same} and also applies {when}"
            self.add_problem(path, f"{text}; give one of them a later valid_from")
        return day
