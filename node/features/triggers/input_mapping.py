"""Fills a workflow's declared inputs from a delivery, event or message, and validates a trigger's `inputs`.

A trigger whose `inputs` read the delivery, or are `{}`, has an *explicit mapping*: the sender sets nothing else. Any
other trigger fills the declared inputs that it does not set itself. This module does no I/O.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from math import inf
from typing import Any, Final

from msgspec import Struct

from node.api.senders.parsing import FORM
from node.errors import Problem, RequestInvalid
from node.features.triggers.definition import ScheduleDefinition
from node.features.triggers.deliveries.redaction import redact_request
from node.language import codec
from node.language.definition import InputSpec, ValidationIssue
from node.language.input_names import REQUEST_INPUT, misspelled_inputs
from node.language.inputs import declared_inputs_of, describe_mismatch, in_declared_format, kind_of
from node.language.messages import WorkflowClassification
from node.language.spelling import ANY_ENDING
from node.language.steps.json_text import decode_whole
from node.language.v2.expressions.templates import compile_template
from node.language.v2.steps.http_response_bodies import media_type
from node.language.values import Value
from node.values.classified_format import DataClasses

DEFAULT_WEBHOOK_INPUTS: Final = {REQUEST_INPUT: "{{ request }}"}
"""The stored `inputs` of a webhook that has none. They are not an explicit mapping."""
_READS_DELIVERY: Final = re.compile(r"\bschedule\b(?!\.(?:time|since|name)\b)")
_READS_REQUEST: Final = re.compile(
    rb'\b(?:inputs|context)\s*(?:\??\.\s*request\b|\[\s*\\?["\']request|[,)}\]]|"(?!\s*:))'
)
"""Matches `inputs.request`, or all of `inputs`, in the JSON of a workflow."""
_DELIVERY_PATH: Final = re.compile(
    r"(?:request\.(?:method|headers|query|body)|schedule\.(?:name|time|since|event))"
    r"""(?:(?:\??\.|\[)[\w?.\[\]'"-]{1,200})?"""
)
"""Names the fields, because other strings such as `request.created` and `schedule.csv` are ordinary text."""
_PAYLOAD_FIELDS: Final = ("value", "fields")
"""The fields in which the triggers of message brokers put the content of a message."""
_FORM_BOOLEANS: Final = dict.fromkeys(("true", "on", "yes", "1"), True) | dict.fromkeys(
    ("false", "off", "no", "0"), False
)


class DeclaredInputs(Struct, frozen=True, array_like=True):
    """The inputs and data classes of a trigger's workflow. During a canary release, those of both versions."""

    types: dict[str, str]
    input_classes: DataClasses = ()
    all_classes: DataClasses = ()  # Including those of steps.
    reads_request: bool = False


class MappedInputs(Struct, frozen=True):
    """Encoded inputs, and the data classes of an input that repeats the values of classified ones."""

    inputs: bytes | None
    classification: WorkflowClassification | None = None


def type_of(spec: InputSpec) -> str:
    """Return the type that text from a form is converted to. Without a declared type, the default value decides."""
    return spec.type or ("any" if spec.default is None else kind_of(spec.default))


def inputs_declared_by(payloads: Sequence[bytes]) -> DeclaredInputs:
    """Return the inputs that these workflow definitions declare, without their data classes."""
    types = {name: type_of(spec) for each in payloads for name, spec in declared_inputs_of(each).items()}
    return DeclaredInputs(types, reads_request=any(map(reads_request, payloads)))


@lru_cache(256)
def is_explicit_mapping(inputs: bytes) -> bool:
    """Return whether a trigger's encoded `inputs` decide alone which inputs the sender can set."""
    if not inputs or (mapping := codec.decode(inputs)) == DEFAULT_WEBHOOK_INPUTS:
        return False
    template = compile_template(mapping)
    return not mapping or any(
        "request" in each.names or ("schedule" in each.names and _READS_DELIVERY.search(each.text))
        for each in (template.expressions if template is not None else ())
    )


@lru_cache(64)
def reads_request(payload: bytes) -> bool:
    """Return whether a stored definition may read `inputs.request`."""
    return _READS_REQUEST.search(payload) is not None


def _takes_request(kind: str) -> bool:
    """Return whether a declared input named `request` is the HTTP request, and not an ordinary input."""
    return kind in ("object", "any")


def complete_inputs(
    definition: ScheduleDefinition,
    inputs: bytes,
    given: dict[str, Value],
    event: Any,
    declared: DeclaredInputs,
    secrets: Sequence[str] = (),
) -> MappedInputs:
    """Add the sender's values to `given`, the trigger's rendered `inputs`. Raises `RequestInvalid` or `CodecError`.

    A mapping may leave out the webhook's signing `secrets` on purpose, so they are redacted in the added request.
    """
    is_explicit, types = is_explicit_mapping(inputs), declared.types
    carrier, classes = "", declared.input_classes
    if definition.webhook is not None:
        if _takes_request(types.get(REQUEST_INPUT, "any")):
            if is_explicit and REQUEST_INPUT not in given:
                event = redact_request(event, secrets)
            given = {REQUEST_INPUT: event} | given
        elif not is_explicit and given.get(REQUEST_INPUT) is event:
            given = {}
        if given.get(REQUEST_INPUT) is event:
            # A mapping may leave out personal data on purpose.
            carrier, classes = REQUEST_INPUT, declared.all_classes if is_explicit else classes
    if not is_explicit and (unset := {name: kind for name, kind in types.items() if name not in given}):
        if definition.webhook is not None:
            if not (declared.reads_request or (carrier and REQUEST_INPUT in types)):
                _require_object(event["body"], unset)
            fields = _request_fields(event, unset, is_signed=definition.webhook.signed is not None)
        elif definition.subscription is None:
            fields = _fields_of(event["data"])
        else:
            fields = event if isinstance(event, dict) else {"event": event}
            carrier = next((name for name in _PAYLOAD_FIELDS if name in fields and name not in types), "")
            fields = _fields_of(fields.get(carrier)) | fields if carrier else fields
        # A sender cannot rename its fields, such as `forced` beside the input `force`.
        if typos := misspelled_inputs(types, fields.keys() | given.keys(), ending=ANY_ENDING):
            raise inputs_error(typos)
        given = given | {name: fields[name] for name in unset if name in fields}
    is_classified = classes and carrier in given
    return MappedInputs(
        codec.encode(given) if given else None,
        WorkflowClassification(inputs={carrier: classes}) if is_classified else None,
    )


def _fields_of(value: Value) -> dict[str, Value]:
    return value if isinstance(value, dict) else {}


def _require_object(body: Value, unset: Mapping[str, str]) -> None:
    """Raise `RequestInvalid` for a body whose content would be ignored, because it has no fields."""
    if not isinstance(body, dict) and body not in (None, "", []):
        text = (
            "the body must be a JSON object or a form, whose fields fill the workflow's inputs; to accept other "
            'bodies, set the webhook\'s `inputs`, such as {"items": "{{ request.body }}"}, or {} to ignore the body'
        )
        raise inputs_error([ValidationIssue(f"inputs.{next(iter(unset))}", text)])


def _request_fields(request: Any, unset: Mapping[str, str], *, is_signed: bool) -> dict[str, Value]:
    """Return the fields of a request's body. A GET request has them in its query, which signatures do not cover."""
    body, kind = request["body"], media_type(request["headers"].get("content-type", ""))
    if request["method"] == "GET":
        body, kind = None if is_signed else request["query"], FORM
    if type(body) is str and (start := body[:10_000].lstrip()).startswith("{"):
        for name in unset:
            if name in start:
                raise inputs_error([ValidationIssue(f"inputs.{name}", "the body is not valid JSON")])
    fields = _fields_of(body)
    is_form = kind == FORM and all(
        type(value) in (str, list) for value in fields.values()
    )  # `curl -d` sends JSON.
    if not is_form and kind != "multipart/form-data":
        return fields
    converted = dict(fields)
    for name in unset.keys() & fields.keys():
        if fields[name] is None or (fields[name] == "" and unset[name] not in ("string", "any")):
            del converted[name]  # The user left the field empty.
        else:
            converted[name] = _from_form(fields[name], unset[name], name)
    return converted


def _from_form(value: Value, kind: str, name: str) -> Value:
    """Convert the value of a form field to the type of its input. Raises `RequestInvalid`."""
    if kind == "array":
        return value if type(value) is list else [value]
    if kind not in ("number", "boolean") or type(value) in (int, float, bool):
        return value
    text = value.strip().lower() if type(value) is str and len(value) < 1000 else ""
    if kind == "boolean" and text in _FORM_BOOLEANS:
        return _FORM_BOOLEANS[text]
    with suppress(ValueError, RecursionError):
        number = decode_whole(text)
        if kind == "number" and type(number) in (int, float) and abs(number) != inf:
            return number
    expected = "a number such as 12.5" if kind == "number" else "true or false"
    raise inputs_error([ValidationIssue(f"inputs.{name}", f"input {name!r} must be {expected}")])


def inputs_error(problems: Iterable[ValidationIssue]) -> RequestInvalid:
    """Return the error of a start with invalid inputs."""
    listed = [Problem(each.path, each.message) for each in problems]
    return RequestInvalid(listed[0].message, code="inputs_invalid", status=422, problems=listed)


def _paths_without_braces(value: Value) -> Iterator[str]:
    """Yield the nested strings that are only a path into the delivery, such as `request.body.id`."""
    pending = [value]
    while pending:
        match item := pending.pop():
            case str() if _DELIVERY_PATH.fullmatch(item):
                yield item
            case dict():
                pending += item.values()
            case list():
                pending += item


def find_mapping_problems(
    definition: ScheduleDefinition, inputs: bytes, specs: Mapping[str, InputSpec]
) -> Iterator[ValidationIssue]:
    """Yield the reasons why a trigger with these encoded `inputs` cannot start a workflow with `specs` correctly."""
    mapping = codec.decode(inputs) if inputs else {}
    for name, value in mapping.items():
        if (text := next(_paths_without_braces(value), None)) is not None:
            message = f'would be the fixed text {text!r}; to read the value, add braces: "{{{{ {text} }}}}"'
            yield ValidationIssue(f"inputs.{name}", f"input {name!r} {message}")
            return
    if (signal := definition.body.signal) is not None and not signal.start:
        return
    fills = definition.rule is None and not is_explicit_mapping(inputs)
    if definition.webhook is not None:
        if mapping == DEFAULT_WEBHOOK_INPUTS:
            mapping = {}
        if REQUEST_INPUT in specs and _takes_request(type_of(specs[REQUEST_INPUT])):
            mapping = DEFAULT_WEBHOOK_INPUTS | mapping
    typos = misspelled_inputs(specs, mapping)
    yield from typos
    for name, spec in specs.items():
        path = f"inputs.{name}"
        if name in mapping:
            is_null_default = mapping[name] is None and spec.has_default and spec.default is None
            is_fixed = not is_null_default and compile_template(mapping[name]) is None
            if is_fixed and (mismatch := describe_mismatch(spec, in_declared_format(spec, mapping[name]))):
                yield ValidationIssue(path, f"input {name!r} {mismatch}")
        elif spec.required and not (spec.has_default or fills or any(each.path == path for each in typos)):
            example = f', such as "{{{{ request.body.{name} }}}}"' if definition.webhook is not None else ""
            yield ValidationIssue(path, f"input {name!r} is required; give it a value in `inputs`{example}")
