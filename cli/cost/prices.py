"""The `cost prices` commands. The price list is a TOML file with the same field names as the API's JSON."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Mapping
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any, Final

import click

from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.consent import with_consent
from cli.common.files import InvalidDocumentFile, read_text
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option, yes_option
from cli.ui.output import note, print_json, report_result
from cli.ui.text import abbreviate_list, age_text, count_text, one_line
from node.language.loading.json_positions import TextPosition
from thaiyyal.api import cost
from thaiyyal.client import ApiError

_ERROR_POSITION: Final = re.compile(r" \(at line ([0-9]+), column ([0-9]+)\)$")
_ROW: Final = re.compile(r"\b(nodes|meters)\[([0-9]+)\]")

prices_command = CommandGroup("prices", help="Set or show the prices of node hours and metered units.")


@prices_command.command("set")
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@yes_option
@change_request_options
@node_option
@json_option
def set_command(file: str, yes: bool, addresses: list[str], as_json: bool) -> None:
    """Replace the price list with the one in a TOML file.

    A list that changes the cost of past usage needs a confirmation or --yes.

    \b
      currency = "EUR"
      [[nodes]]                    # the match with the most labels wins
      labels = { class = "spot" }  # default: all nodes
      per_hour = "0.12"
      parts = { cpu = "0.6", memory = "0.4" }  # default: half and half
      valid_from = 2026-12-01                  # default: always
      [[meters]]
      name = "llm_tokens"
      price = "3.00"
      per = 1000000

    \b
    Example:
      thaiyyal-node cost prices set prices.toml
    """
    text = read_text(file)
    body = _as_json(_parse_toml(file, text))

    def send(is_confirmed: bool) -> Any:
        return call_node(addresses, lambda client: client.cost.set_prices(body, reprice_past=is_confirmed))

    try:
        price_list = cost.as_json(with_consent(send, yes))
    except ApiError as error:
        if not error.problems:
            raise
        lines = [_problem_text(file, text, problem) for problem in error.problems]
        raise exits.Stop("\n".join(["the price list was not changed", *lines]), exits.NOT_OK) from None
    rows = f"{count_text(len(price_list['nodes']), 'price')} of nodes and {len(price_list['meters']):,} of meters"
    report_result(
        f"revision {price_list['revision']} of the price list has {rows}, in {price_list['currency']}",
        price_list,
        as_json=as_json,
    )
    _warn_of_unpriced(price_list)


@prices_command.command("show")
@node_option
@json_option
def show_command(addresses: list[str], as_json: bool) -> None:
    """Print the price list in the TOML format that `set` reads.

    \b
    Example:
      thaiyyal-node cost prices show > prices.toml
    """
    price_list = cost.as_json(call_node(addresses, lambda client: client.cost.prices()))
    if as_json:
        print_json(price_list)
    elif price_list["currency"] is None:
        note("there is no price list yet; `thaiyyal-node cost prices set --help` shows how to set one")
    else:
        click.echo(_as_toml(price_list))
        by = f" by {price_list['changed_by']}" if price_list["changed_by"] else ""
        note(one_line(f"revision {price_list['revision']}, set {age_text(price_list['changed_at'])}{by}"))
        _warn_of_unpriced(price_list)


def _warn_of_unpriced(price_list: Mapping[str, Any]) -> None:
    if nodes := price_list["unpriced_nodes"]:
        note(
            one_line(
                f"no price matches {abbreviate_list(nodes)} today; a price without labels would match every node"
            )
        )
    if parts := price_list["unoffered_parts"]:
        text = (
            f"a node has a price with the part {abbreviate_list(parts)} but offers none, so it counts as idle"
        )
        note(f"{text}. Parts are cpu, memory, and the names of `start --resources`")


def _parse_toml(file: str, text: str) -> dict[str, Any]:
    """Parse TOML, preserving the exact digits of decimal numbers."""
    try:
        return tomllib.loads(text, parse_float=Decimal)
    except tomllib.TOMLDecodeError as error:
        found = _ERROR_POSITION.search(str(error))
        reason = f"invalid TOML: {_ERROR_POSITION.sub('', str(error))}"
        if found is not None:
            reason += _hint(text.split("\n")[int(found[1]) - 1])
        raise InvalidDocumentFile(
            file, one_line(reason), found and TextPosition(int(found[1]), int(found[2]))
        ) from None
    except ValueError, ArithmeticError, RecursionError:
        raise InvalidDocumentFile(
            file, "a number is too large, or tables are nested too deeply", None
        ) from None


def _hint(line: str) -> str:
    if re.search("[“”„‘’]", line):
        return '; write straight quotes, as "'
    if re.search(r"=\s*[0-9]+,[0-9]", line):
        return "; write a point before the decimals, as 0.12"
    if "\u00a0" in line:
        return "; the line has a no-break space: retype its spaces"
    return ""


def _as_json(value: Any, path: tuple[str, ...] = ()) -> Any:
    """Convert TOML data to the API's JSON, where every scalar except `per` is a string. The node validates it."""
    if isinstance(value, dict):
        return {name: _as_json(each, (*path, name)) for name, each in value.items()}
    if isinstance(value, list):
        return [_as_json(each, path) for each in value]
    if isinstance(value, datetime) and value.time() == time() and not value.utcoffset():
        value = value.date()
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, bool):
        return "true" if value else "false"
    is_plain = isinstance(value, Decimal) and value.is_finite() and abs(value.adjusted()) < 40
    text = f"{value:f}" if is_plain else str(value)
    whole = re.fullmatch(r"([0-9]{1,18})(\.0+)?", text) if path == ("meters", "per") else None
    return int(whole[1]) if whole else text


def _problem_text(file: str, text: str, problem: Mapping[str, Any]) -> str:
    """Format a validation problem. A row that has a table header is identified by its line number."""
    begins = {
        rows: [
            number
            for number, line in enumerate(text.split("\n"), start=1)
            if re.match(rf"\s*\[\[\s*{rows}\s*\]\]", line)
        ]
        for rows in ("nodes", "meters")
    }

    def by_line(row: re.Match[str]) -> str:
        return (
            f"[[{row[1]}]] of line {begins[row[1]][int(row[2])]}"
            if int(row[2]) < len(begins[row[1]])
            else row[0]
        )

    path = re.sub(r"(?<=of line )([0-9]+)\.", r"\1: ", _ROW.sub(by_line, str(problem.get("path", ""))))
    return one_line(": ".join(filter(None, (file, path, _ROW.sub(by_line, str(problem.get("message")))))))


def _as_toml(price_list: Mapping[str, Any]) -> str:
    lines = [f"currency = {_value(price_list['currency'])}"]
    for rows in ("nodes", "meters"):
        for row in price_list[rows]:
            lines += ["", f"[[{rows}]]"]
            lines += [
                f"{name} = {value if name == 'valid_from' else _value(value)}"
                for name, value in row.items()
                if value
            ]
    return "\n".join(lines)


def _value(value: str | int | Mapping[str, str]) -> str:
    if isinstance(value, Mapping):
        keys = {key: key if re.fullmatch(r"[A-Za-z0-9_-]+", key) else _value(key) for key in value}
        return f"{{ {', '.join(f'{keys[key]} = {_value(each)}' for key, each in value.items())} }}"
    if isinstance(value, int):
        return str(value)
    # Escape to printable ASCII, which is the same in every encoding and has no terminal control codes.
    return '"' + re.sub(r"[^ !#-\[\]-~]", lambda found: _escape(ord(found[0])), value) + '"'


def _escape(point: int) -> str:
    return f"\\u{point:04X}" if point < 0x10000 else f"\\U{point:08X}"


COMMANDS: Final = (prices_command,)
