"""Writes executions as XES (IEEE 1849).

Each execution is a trace, and each attempt is an event whose resource is the node that ran it.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import msgspec

from node.features.analytics.exchange.table_export import ExportSelection, format_timestamp, write_texts
from node.features.analytics.exchange.xes_reader import INSTANCE, NAME, RESOURCE, START_TIME, TIME, TRANSITION
from node.features.analytics.schema import EXECUTIONS, STEPS

_HEAD: Final = """<?xml version="1.0" encoding="UTF-8"?>
<log xes.version="1849-2016" xes.features="" xmlns="http://www.xes-standard.org/">
<extension name="Concept" prefix="concept" uri="http://www.xes-standard.org/concept.xesext"/>
<extension name="Time" prefix="time" uri="http://www.xes-standard.org/time.xesext"/>
<extension name="Lifecycle" prefix="lifecycle" uri="http://www.xes-standard.org/lifecycle.xesext"/>
<extension name="Organizational" prefix="org" uri="http://www.xes-standard.org/org.xesext"/>
<global scope="trace"><string key="concept:name" value=""/></global>
<global scope="event"><string key="concept:name" value=""/><string key="lifecycle:transition" value="complete"/>\
<date key="time:timestamp" value="1970-01-01T00:00:00.000000+00:00"/></global>
<classifier name="Activity" keys="concept:name"/>
<classifier name="Activity and transition" keys="concept:name lifecycle:transition"/>
"""
_TRACE_COLUMNS: Final = (
    "workflow, version, status, duration_s, queued_s, limited_s, waited_s, ran_s, retried_s, retries, error_code, "
    "error_step, parent, started_by, label, tags, facts, figures"
)
_EVENT_COLUMNS: Final = (
    "step, node, status, type, attempt, loop_path, queued_s, limited_s, waited_s, ran_s, retried_s, critical, "
    "error_code"
)
# Other statuses are failures: ate_abort.
_TRANSITIONS: Final = {"completed": "complete", "stopped": "withdraw"}
_KINDS: Final = {int: "int", float: "float"}
_SPECIAL: Final = re.compile('[&<>"\x00-\x1f\x7f-\x9f\u2028\ufffe\uffff]')
_XML_ENTITIES: Final = {"&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;"}
_decode: Final = msgspec.json.Decoder(dict[str, Any]).decode


def write_xes(selection: ExportSelection, name: str, path: Path, *, starts: bool) -> dict[str, int]:
    """Write an XES file, and return the number of cases and events.

    With `starts`, each attempt has a separate start event instead of a start time attribute.
    """
    counts = Counter({"cases": 0, "events": 0})
    write_texts(path, _lines(selection, name, starts, counts))
    return dict(counts)


def _lines(selection: ExportSelection, name: str, starts: bool, counts: Counter[str]) -> Iterator[str]:
    yield f"{_HEAD}{_attribute(NAME, name)}{_attribute('lifecycle:model', 'standard')}\n"
    for _, id, seq, at, is_end, began, fields in selection.rows(_select(selection, starts)):
        if seq == 0:
            yield ("</trace>\n" if counts["cases"] else "") + _trace(id, began, at, _decode(fields))
            counts["cases"] += 1
            continue
        values = _decode(fields)
        text = _attribute(NAME, values.pop("step")) + _attribute(INSTANCE, str(seq)) + _time(TIME, at)
        text += _attribute(RESOURCE, values.pop("node"))
        if is_end:
            values["loop_path"] = ".".join(map(str, values["loop_path"])) or None
            text += _attribute(TRANSITION, _TRANSITIONS.get(values["status"], "ate_abort"))
            text += "" if starts else _time(START_TIME, began)
            text += "".join([_attribute(key, value) for key, value in values.items()])
        else:
            text += _attribute(TRANSITION, "start")
        counts["events"] += 1
        yield f"<event>{text}</event>\n"
    yield "</trace>\n</log>\n" if counts["cases"] else "</log>\n"


def _select(selection: ExportSelection, starts: bool) -> str:
    """Return SQL that lists each execution, followed by its events in time order."""
    began = "epoch_us(ended_at) - round(ran_s * 1e6)::BIGINT"
    of_step = "SELECT epoch_us(execution_ended_at), execution_id, seq"
    selects = [
        "SELECT epoch_us(ended_at) AS ended, id, 0 AS seq, epoch_us(ended_at) AS at_us, false AS is_end, "  # noqa: S608
        f"epoch_us(accepted_at), to_json(struct_pack({_TRACE_COLUMNS}))::VARCHAR FROM {selection.subquery(EXECUTIONS)}",
        f"{of_step}, epoch_us(ended_at), true, {began}, to_json(struct_pack({_EVENT_COLUMNS}))::VARCHAR "
        f"FROM {selection.subquery(STEPS)}",
    ]
    if starts:
        selects.append(
            f"{of_step}, {began}, false, 0, to_json(struct_pack(step, node))::VARCHAR FROM {selection.subquery(STEPS)}"
        )
    return f"FROM ({' UNION ALL '.join(selects)}) ORDER BY ended, id, seq > 0, at_us, seq, is_end"


def _trace(id: str, accepted: int, ended: int, values: dict[str, Any]) -> str:
    tags, facts = values.pop("tags") or {}, (values.pop("facts") or {}) | (values.pop("figures") or {})
    values |= {f"tag_{name}": value for name, value in tags.items()}
    values |= {f"fact_{name}": value for name, value in facts.items()}
    text = _attribute(NAME, id) + _time("accepted_at", accepted) + _time("ended_at", ended)
    return f"<trace>{text}{''.join([_attribute(key, value) for key, value in values.items()])}\n"


def _time(key: str, microseconds: int) -> str:
    return f'<date key="{key}" value="{format_timestamp(microseconds)}"/>'


def _attribute(key: str, value: object) -> str:
    if value is None:
        return ""
    if isinstance(value, str):
        return f'<string key="{_escaped(key)}" value="{_escaped(value)}"/>'
    return f'<{_KINDS.get(type(value), "boolean")} key="{_escaped(key)}" value="{str(value).lower()}"/>'


def _escaped(text: str) -> str:
    return _SPECIAL.sub(_escape_character, text)


def _escape_character(found: re.Match[str]) -> str:
    """Escape one character for XML.

    XML cannot represent most control characters, so they become Unicode control pictures, such as U+2400 for NUL.
    """
    character = found[0]
    if character in "\ufffe\uffff":
        return "\ufffd"
    if character < " " and character not in "\t\n\r":
        return chr(0x2400 + ord(character))
    return _XML_ENTITIES.get(character) or f"&#{ord(character)};"
