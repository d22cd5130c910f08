"""The form of a question as HTML, and the answer in the texts that a browser sends of it. Pure."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import cache
from html import escape
from typing import Final, NamedTuple

from node.features.links.pages import tag
from node.features.links.shown import size_text
from node.values.references import PAYLOAD_BYTES_MAX, Reference
from workflow.definition import InputSpec
from workflow.level2.operators import scalar_text
from workflow.level2.questions import CHOICE, Asks, problems_of_answer
from workflow.level2.zones import moment_at, zone_names, zone_of
from workflow.moments import is_date_time
from workflow.steps.json_text import decode_whole
from workflow.values import Bytes, Value, json_form

_COMMENT: Final = InputSpec("comment", "string", format="lines")
_PLAIN_NAME: Final = re.compile(r"[\w.-]+", re.ASCII)
_DECIMAL: Final = re.compile(r"[+-]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)")
_WALL: Final = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}(?::[0-9]{2})?")
_NOT_UNDERSTOOD: Final = {
    "number": "must be a number; decimals have a point: 4.5",
    "boolean": "must be true or false",
    "array": "must be an array in JSON, such as [1, 2]",
    "object": 'must be an object in JSON, such as {"size": 2}',
    "bytes": "must be a file",
}


class Stored(NamedTuple):
    """A file of an answer, which lies in the payload store. `proof`: by which a later post names it."""

    reference: Reference
    name: str
    proof: str


@dataclass
class Filled:
    """What was posted: `texts` by the names of controls; `files`, and `faults` with them, by those of fields."""

    texts: dict[str, list[str]] = field(default_factory=dict)
    files: dict[str, Stored] = field(default_factory=dict)
    faults: dict[str, str] = field(default_factory=dict)

    def text(self, control: str) -> str:
        """Empty if there is none."""
        return self.texts.get(control, [""])[-1]


class Control(NamedTuple):
    """A field as the page has it. `name`: its own, where browsers send that unchanged."""

    id: str
    name: str
    spec: InputSpec
    required_when: tuple[str, ...]

    @property
    def label(self) -> str:
        """For people."""
        return self.spec.title or in_words(self.spec.name)

    @property
    def zone(self) -> str:
        """The name of the control for the zone of a time."""
        return f"zone:{self.id}"

    @property
    def kept(self) -> str:
        """And of that for a file that was sent before."""
        return f"kept:{self.id}"


def in_words(name: str) -> str:
    """`Store credit` of `store_credit`."""
    return name[:1].upper() + name[1:].replace("_", " ")


def controls_of(asks: Asks) -> list[Control]:
    """Those of the form, and a comment, which every answer may have."""
    fields = [(each.spec, each.required_when) for each in asks.form.values()]
    fields += [] if "comment" in asks.form else [(_COMMENT, ())]
    return [
        Control(f"f{place}", spec.name if _PLAIN_NAME.fullmatch(spec.name) else f"field:f{place}", spec, when)
        for place, (spec, when) in enumerate(fields)
    ]


def _buttons(asks: Asks) -> dict[str, tuple[str, dict[str, str]]]:
    """Label and attributes by port. Named choices look alike: none of them is advised."""
    if asks.choices:
        return {port: (in_words(port), {"name": CHOICE, "value": port}) for port in asks.choices}
    return {
        "rejected": ("Reject", {"class": "danger", "name": "approved", "value": "false"}),
        "approved": ("Approve", {"class": "primary", "name": "approved", "value": "true"}),
    }


# ---- reading ---------------------------------------------------------------------------------------------------


def answer_in(asks: Asks, filled: Filled) -> tuple[dict[str, Value], dict[str, str]]:
    """The answer without its files, and what is wrong with it by the names of its fields: "must be …"."""
    answer: dict[str, Value] = {}
    faults = dict(filled.faults)
    if asks.choices:
        answer[CHOICE] = filled.text(CHOICE)
    else:
        answer["approved"] = {"true": True, "false": False}.get(filled.text("approved"))
    known = {CHOICE if asks.choices else "approved"}
    for control in controls_of(asks):
        known |= {control.name, control.zone, control.kept}
        try:
            if (value := _value_of(control, filled)) is not None:
                answer[control.spec.name] = value
        except (ValueError, RecursionError, OverflowError):
            otherwise = "must be a date and a time, with a zone"
            faults.setdefault(control.spec.name, _NOT_UNDERSTOOD.get(control.spec.type or "", otherwise))
    others = {name: "" for name in filled.texts if name not in known}
    files = {name: Bytes(b"") for name in filled.files}
    for problem in problems_of_answer(asks, others | answer | files, beside=()):
        faults.setdefault(problem.path, problem.message)
    return answer, faults


def _value_of(control: Control, filled: Filled) -> Value:
    """None: it was left empty. Raises ValueError for what is not of its type."""
    spec, text = control.spec, filled.text(control.name).replace("\r\n", "\n")
    offered = {_as_text(choice): choice for choice in spec.choices}
    if spec.type == "array" and offered:  # none is ticked: that is an answer, too, where some were at first
        ticked = [offered.get(each, each) for each in filled.texts.get(control.name, [])]
        return ticked if ticked or spec.default else None
    if not text.strip():
        return None
    if offered:
        return offered.get(filled.text(control.name), text)
    if spec.format == "datetime":
        return _moment(text, filled.text(control.zone) or "UTC")
    if spec.type == "string":
        return text
    if spec.type in (None, "any"):
        try:
            return decode_whole(text)
        except ValueError:
            return text
    if spec.type == "number":
        return _number(text.strip())
    if spec.type == "bytes":
        raise ValueError("a text is no file")
    return decode_whole(text)


def _number(text: str) -> Value:
    try:
        value = decode_whole(text)
    except ValueError:
        value = float(text) if _DECIMAL.fullmatch(text) else None  # `007`, `.5`
    if type(value) not in (int, float) or (type(value) is float and not math.isfinite(value)):
        raise ValueError("it is no number")
    return value


def _moment(text: str, zone: str) -> str:
    if is_date_time(text):
        return text
    if not _WALL.fullmatch(text) or zone not in zone_names():
        raise ValueError("it is no time")
    return moment_at(datetime.fromisoformat(text), zone_of(zone)).isoformat()


def _as_text(value: Value) -> str:
    text = scalar_text(value)
    return json_form(value) if text is None else text


# ---- writing ---------------------------------------------------------------------------------------------------


def as_at_first(asks: Asks) -> Filled:
    """With the defaults in it."""
    texts: dict[str, list[str]] = {}
    for control in controls_of(asks):
        spec, default = control.spec, control.spec.default
        if default is None or spec.type == "bytes":
            continue
        if spec.format == "datetime":
            moment = datetime.fromisoformat(default.upper()).astimezone(zone_of("UTC"))
            texts[control.name] = [moment.replace(tzinfo=None).isoformat(timespec="minutes")]
        elif spec.type == "array" and spec.choices:
            texts[control.name] = [_as_text(each) for each in default]
        else:
            texts[control.name] = [_as_text(default)]
    return Filled(texts)


def form_html(asks: Asks, filled: Filled, faults: Mapping[str, str]) -> str:
    """It posts to the address of its page."""
    controls, buttons = controls_of(asks), _buttons(asks)
    first = next((control for control in controls if control.spec.name in faults), None)
    labels = {port: label for port, (label, _) in buttons.items()}
    fields = [
        _field(each, filled, faults.get(each.spec.name, ""), labels, each is first) for each in controls
    ]
    has_files = any(control.spec.type == "bytes" for control in controls)
    parts = [
        "<button disabled hidden></button>",  # Enter in a field presses the first button: it decides nothing
        *fields,
        tag(
            "div",
            {"class": "choices"},
            "".join(tag("button", how, escape(label)) for label, how in buttons.values()),
        ),
    ]
    return tag("form", {"method": "post", "enctype": has_files and "multipart/form-data"}, "\n".join(parts))


def faults_html(asks: Asks, faults: Mapping[str, str]) -> str:
    """Above the question: that nothing was decided, and the way to each field that is wrong."""
    if not faults:
        return ""
    controls = {control.spec.name: control for control in controls_of(asks)}
    lines = [
        tag("a", {"href": f"#{controls[name].id}"}, escape(f"{controls[name].label} {fault}."))
        if name in controls
        else escape(f"{in_words(name)} {fault}.")
        for name, fault in faults.items()
    ]
    items = "".join(f"<li>{line}</li>" for line in lines)
    return f'<div class="note" role="alert"><strong>Nothing is decided yet.</strong><ul>{items}</ul></div>'


def _field(control: Control, filled: Filled, fault: str, ports: Mapping[str, str], is_first: bool) -> str:
    spec = control.spec
    needed = " and ".join(ports[port] for port in control.required_when)
    size = f"up to {size_text(PAYLOAD_BYTES_MAX)}" if spec.type == "bytes" else ""
    in_json = "in JSON" if spec.type in ("array", "object") and not spec.choices else ""
    hint = "; ".join(filter(None, (spec.description, needed and f"needed for {needed}", size, in_json)))
    said = f'<span class="bad">This {escape(fault)}.</span>' if fault else escape(hint)
    below = tag("small", {"id": f"{control.id}-hint"}, said) if said else ""
    label = escape(control.label) + (" *" if spec.required else "")
    described: dict[str, str | bool] = {
        "id": control.id,
        "aria-describedby": bool(said) and f"{control.id}-hint",
    }
    if spec.type == "array" and spec.choices:
        ticked = set(filled.texts.get(control.name, ()))
        ticks = [_tick(control.name, text, text, text in ticked) for text in map(_as_text, spec.choices)]
        return tag(
            "fieldset", {"class": "field", **described}, f"<legend>{label}</legend>{''.join(ticks)}{below}"
        )
    about = described | {
        "name": control.name,
        "required": spec.required and spec.default is None and spec.name not in filled.files,
        "aria-invalid": bool(fault) and "true",
        "autofocus": is_first,
    }
    inner = tag("label", {"for": control.id}, label) + _control(control, filled, about) + below
    return f'<div class="field">{inner}</div>'


def _control(control: Control, filled: Filled, about: Mapping[str, str | bool]) -> str:
    spec, text = control.spec, filled.text(control.name)
    if spec.type == "bytes":
        sent = filled.files.get(spec.name)
        kept = _tick(control.kept, sent.proof, f"Keep {sent.name or 'the file'}", True) if sent else ""
        return kept + tag("input", {"type": "file", **about})
    if spec.type == "boolean":
        return _select(about, [("", ""), ("true", "yes"), ("false", "no")], text)
    if spec.choices:
        return _select(about, [("", ""), *[(each, each) for each in map(_as_text, spec.choices)]], text)
    if spec.format == "datetime":
        zone = {"name": control.zone, "aria-label": f"Time zone of {control.label}"}
        zones = _select(
            zone, [(name, name.replace("_", " ")) for name in _zones()], filled.text(control.zone)
        )
        return tag("input", {"type": "datetime-local", "value": text, **about}) + zones
    if spec.format == "lines" or spec.type in ("array", "object") or "\n" in text:
        return tag(
            "textarea", {"rows": "3", "dir": "auto", **about}, "\n" + escape(text)
        )  # the first is not shown
    kind = {"inputmode": "decimal"} if spec.type == "number" else {"dir": "auto"}
    return tag("input", {"type": "date" if spec.format == "date" else "text", "value": text, **kind, **about})


def _tick(name: str, value: str, label: str, is_ticked: bool) -> str:
    box = tag("input", {"type": "checkbox", "name": name, "value": value, "checked": is_ticked})
    return f'<label class="tick">{box}{escape(label)}</label>'


def _select(about: Mapping[str, str | bool], options: Iterable[tuple[str, str]], chosen: str) -> str:
    lines = [
        tag("option", {"value": value, "selected": value == chosen}, escape(label))
        for value, label in options
    ]
    return tag("select", about, "".join(lines))


@cache
def _zones() -> Sequence[str]:
    """Without a script nobody knows that of the reader. Those of places, and none of the old names."""
    areas = ("Africa/", "America/", "Asia/", "Atlantic/", "Australia/", "Europe/", "Indian/", "Pacific/")
    return ["UTC", *sorted(name for name in zone_names() if name.startswith(areas))]
