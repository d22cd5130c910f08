"""Renders the form of an approval as HTML, and parses what a browser submits. No I/O."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import cache
from html import escape
from typing import Final, NamedTuple

from node.features.approvals.signed_links.pages import tag
from node.features.approvals.signed_links.value_html import size_text
from node.language.datetimes import is_date_time
from node.language.definition import InputSpec
from node.language.steps.json_text import decode_whole
from node.language.v2.expressions.operators import scalar_text
from node.language.v2.expressions.time_zones import from_local_time, zone_names, zone_of
from node.language.v2.steps.approval_forms import CHOICE, ApprovalSpec, validate_response
from node.language.values import Bytes, Value, json_form
from node.values.references import PAYLOAD_BYTES_MAX, PayloadReference

_COMMENT: Final = InputSpec("comment", "string", format="lines")
_PLAIN_NAME: Final = re.compile(r"[\w.-]+", re.ASCII)
_DECIMAL: Final = re.compile(r"[+-]?(?:[0-9]+\.?[0-9]*|\.[0-9]+)")
_LOCAL_DATETIME: Final = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}(?::[0-9]{2})?")
_TYPE_ERRORS: Final = {
    "number": "must be a number, with a point for decimals, such as 4.5",
    "boolean": "must be true or false",
    "array": "must be a JSON array, such as [1, 2]",
    "object": 'must be a JSON object, such as {"size": 2}',
    "bytes": "must be a file",
}


class UploadedFormFile(NamedTuple):
    """An uploaded file in the payload store. `proof` is the signed token by which a later POST refers to it."""

    reference: PayloadReference
    name: str
    proof: str


@dataclass
class ApprovalFormData:
    """The data of a form: `texts` by control name, and `files` and their `errors` by field name."""

    texts: dict[str, list[str]] = field(default_factory=dict)
    files: dict[str, UploadedFormFile] = field(default_factory=dict)
    errors: dict[str, str] = field(default_factory=dict)

    def text(self, control: str) -> str:
        """Return the last text of a control, or "" if it has none."""
        return self.texts.get(control, [""])[-1]


class FormControl(NamedTuple):
    """The HTML control for a form field. `name` is the field's name, if browsers can submit that unchanged."""

    id: str
    name: str
    spec: InputSpec
    required_when: tuple[str, ...]

    @property
    def label(self) -> str:
        """The label that the user sees."""
        return self.spec.title or humanize_name(self.spec.name)

    @property
    def zone(self) -> str:
        """The name of the time zone control of a datetime field."""
        return f"zone:{self.id}"

    @property
    def previous_file(self) -> str:
        """The name of the checkbox that reuses a previously uploaded file."""
        return f"kept:{self.id}"


def humanize_name(name: str) -> str:
    """Convert a name such as `store_credit` to `Store credit`."""
    return name[:1].upper() + name[1:].replace("_", " ")


def controls_of(approval_spec: ApprovalSpec) -> list[FormControl]:
    """Return the controls of the form, plus the comment that every response may have."""
    fields = [(each.spec, each.required_when) for each in approval_spec.form.values()]
    fields += [] if "comment" in approval_spec.form else [(_COMMENT, ())]
    return [
        FormControl(
            f"f{index}", spec.name if _PLAIN_NAME.fullmatch(spec.name) else f"field:f{index}", spec, when
        )
        for index, (spec, when) in enumerate(fields)
    ]


def _buttons(approval_spec: ApprovalSpec) -> dict[str, tuple[str, dict[str, str]]]:
    """Return each button's label and attributes by port. Named choices look alike, so that none is suggested."""
    if approval_spec.choices:
        return {
            port: (humanize_name(port), {"name": CHOICE, "value": port}) for port in approval_spec.choices
        }
    return {
        "rejected": ("Reject", {"class": "danger", "name": "approved", "value": "false"}),
        "approved": ("Approve", {"class": "primary", "name": "approved", "value": "true"}),
    }


# ---- parsing -----------------------------------------------------------------------------------------------


def parse_response(
    approval_spec: ApprovalSpec, form_data: ApprovalFormData
) -> tuple[dict[str, Value], dict[str, str]]:
    """Return the response without its files, and the validation errors ("must be …") by field name."""
    response: dict[str, Value] = {}
    errors = dict(form_data.errors)
    if approval_spec.choices:
        response[CHOICE] = form_data.text(CHOICE)
    else:
        response["approved"] = {"true": True, "false": False}.get(form_data.text("approved"))
    known = {CHOICE if approval_spec.choices else "approved"}
    for control in controls_of(approval_spec):
        known |= {control.name, control.zone, control.previous_file}
        try:
            if (value := _value_of(control, form_data)) is not None:
                response[control.spec.name] = value
        except ValueError, RecursionError, OverflowError:
            otherwise = "must be a date and time with a time zone"
            errors.setdefault(control.spec.name, _TYPE_ERRORS.get(control.spec.type or "", otherwise))
    others = {name: "" for name in form_data.texts if name not in known}
    files = {name: Bytes(b"") for name in form_data.files}
    for problem in validate_response(approval_spec, others | response | files, beside=()):
        errors.setdefault(problem.path, problem.message)
    return response, errors


def _value_of(control: FormControl, form_data: ApprovalFormData) -> Value:
    """Parse the value of a control, or return None if it is empty. Raises ValueError for the wrong type."""
    spec, text = control.spec, form_data.text(control.name).replace("\r\n", "\n")
    offered = {_as_text(choice): choice for choice in spec.choices}
    if spec.type == "array" and offered:  # if the default checks some boxes, checking none is a value too
        ticked = [offered.get(each, each) for each in form_data.texts.get(control.name, [])]
        return ticked if ticked or spec.default else None
    if not text.strip():
        return None
    if offered:
        return offered.get(form_data.text(control.name), text)
    if spec.format == "datetime":
        return _parse_datetime(text, form_data.text(control.zone) or "UTC")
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


def _parse_datetime(text: str, zone: str) -> str:
    if is_date_time(text):
        return text
    if not _LOCAL_DATETIME.fullmatch(text) or zone not in zone_names():
        raise ValueError("it is no time")
    return from_local_time(datetime.fromisoformat(text), zone_of(zone)).isoformat()


def _as_text(value: Value) -> str:
    text = scalar_text(value)
    return json_form(value) if text is None else text


# ---- rendering ---------------------------------------------------------------------------------------------


def initial_form_data(approval_spec: ApprovalSpec) -> ApprovalFormData:
    """Return form data that has the default values."""
    texts: dict[str, list[str]] = {}
    for control in controls_of(approval_spec):
        spec, default = control.spec, control.spec.default
        if default is None or spec.type == "bytes":
            continue
        if spec.format == "datetime":
            utc_time = datetime.fromisoformat(default.upper()).astimezone(zone_of("UTC"))
            texts[control.name] = [utc_time.replace(tzinfo=None).isoformat(timespec="minutes")]
        elif spec.type == "array" and spec.choices:
            texts[control.name] = [_as_text(each) for each in default]
        else:
            texts[control.name] = [_as_text(default)]
    return ApprovalFormData(texts)


def form_html(approval_spec: ApprovalSpec, form_data: ApprovalFormData, errors: Mapping[str, str]) -> str:
    """Render the form, which posts to the URL of its page."""
    controls, buttons = controls_of(approval_spec), _buttons(approval_spec)
    first = next((control for control in controls if control.spec.name in errors), None)
    labels = {port: label for port, (label, _) in buttons.items()}
    fields = [
        _field(each, form_data, errors.get(each.spec.name, ""), labels, each is first) for each in controls
    ]
    has_files = any(control.spec.type == "bytes" for control in controls)
    parts = [
        "<button disabled hidden></button>",  # Enter presses the first button, which must not decide anything
        *fields,
        tag(
            "div",
            {"class": "choices"},
            "".join(tag("button", attributes, escape(label)) for label, attributes in buttons.values()),
        ),
    ]
    return tag("form", {"method": "post", "enctype": has_files and "multipart/form-data"}, "\n".join(parts))


def errors_html(approval_spec: ApprovalSpec, errors: Mapping[str, str]) -> str:
    """Render the error summary, which says that nothing was decided and links to each invalid field."""
    if not errors:
        return ""
    controls = {control.spec.name: control for control in controls_of(approval_spec)}
    lines = [
        tag("a", {"href": f"#{controls[name].id}"}, escape(f"{controls[name].label} {error}."))
        if name in controls
        else escape(f"{humanize_name(name)} {error}.")
        for name, error in errors.items()
    ]
    items = "".join(f"<li>{line}</li>" for line in lines)
    return f'<div class="note" role="alert"><strong>Your response was not submitted.</strong><ul>{items}</ul></div>'


def _field(
    control: FormControl, form_data: ApprovalFormData, error: str, ports: Mapping[str, str], is_first: bool
) -> str:
    spec = control.spec
    needed = " and ".join(ports[port] for port in control.required_when)
    size = f"up to {size_text(PAYLOAD_BYTES_MAX)}" if spec.type == "bytes" else ""
    in_json = "in JSON" if spec.type in ("array", "object") and not spec.choices else ""
    hint = "; ".join(filter(None, (spec.description, needed and f"required for {needed}", size, in_json)))
    note = f'<span class="bad">This {escape(error)}.</span>' if error else escape(hint)
    below = tag("small", {"id": f"{control.id}-hint"}, note) if note else ""
    label = escape(control.label) + (" *" if spec.required else "")
    described: dict[str, str | bool] = {
        "id": control.id,
        "aria-describedby": bool(note) and f"{control.id}-hint",
    }
    if spec.type == "array" and spec.choices:
        ticked = set(form_data.texts.get(control.name, ()))
        ticks = [_checkbox(control.name, text, text, text in ticked) for text in map(_as_text, spec.choices)]
        return tag(
            "fieldset", {"class": "field", **described}, f"<legend>{label}</legend>{''.join(ticks)}{below}"
        )
    attributes = described | {
        "name": control.name,
        "required": spec.required and spec.default is None and spec.name not in form_data.files,
        "aria-invalid": bool(error) and "true",
        "autofocus": is_first,
    }
    inner = tag("label", {"for": control.id}, label) + _control(control, form_data, attributes) + below
    return f'<div class="field">{inner}</div>'


def _control(control: FormControl, form_data: ApprovalFormData, attributes: Mapping[str, str | bool]) -> str:
    spec, text = control.spec, form_data.text(control.name)
    if spec.type == "bytes":
        sent = form_data.files.get(spec.name)
        keep_checkbox = (
            _checkbox(control.previous_file, sent.proof, f"Keep {sent.name or 'the file'}", True)
            if sent
            else ""
        )
        return keep_checkbox + tag("input", {"type": "file", **attributes})
    if spec.type == "boolean":
        return _select(attributes, [("", ""), ("true", "yes"), ("false", "no")], text)
    if spec.choices:
        return _select(attributes, [("", ""), *[(each, each) for each in map(_as_text, spec.choices)]], text)
    if spec.format == "datetime":
        zone = {"name": control.zone, "aria-label": f"Time zone of {control.label}"}
        zones = _select(
            zone, [(name, name.replace("_", " ")) for name in _zones()], form_data.text(control.zone)
        )
        return tag("input", {"type": "datetime-local", "value": text, **attributes}) + zones
    if spec.format == "lines" or spec.type in ("array", "object") or "\n" in text:
        # browsers drop the first newline
        return tag("textarea", {"rows": "3", "dir": "auto", **attributes}, "\n" + escape(text))
    kind = {"inputmode": "decimal"} if spec.type == "number" else {"dir": "auto"}
    return tag(
        "input", {"type": "date" if spec.format == "date" else "text", "value": text, **kind, **attributes}
    )


def _checkbox(name: str, value: str, label: str, is_ticked: bool) -> str:
    box = tag("input", {"type": "checkbox", "name": name, "value": value, "checked": is_ticked})
    return f'<label class="tick">{box}{escape(label)}</label>'


def _select(attributes: Mapping[str, str | bool], options: Iterable[tuple[str, str]], chosen: str) -> str:
    lines = [
        tag("option", {"value": value, "selected": value == chosen}, escape(label))
        for value, label in options
    ]
    return tag("select", attributes, "".join(lines))


@cache
def _zones() -> Sequence[str]:
    """Return UTC and the geographic time zones. Without a script, the page cannot detect the reader's zone."""
    areas = ("Africa/", "America/", "Asia/", "Atlantic/", "Australia/", "Europe/", "Indian/", "Pacific/")
    return ["UTC", *sorted(name for name in zone_names() if name.startswith(areas))]
