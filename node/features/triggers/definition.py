"""Parses and validates the JSON definition of a schedule. This module does no I/O."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Annotated, Any, Final, Literal

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec import json as msgspec_json
from msgspec.structs import force_setattr

from node.api.requests.bodies import InputsObject, ShortText
from node.api.requests.workflow_names import LabelName, WorkflowName
from node.coordinator.state.executions.trigger_origin import UNLIMITED
from node.features.triggers.message_triggers.subscription import TriggerSubscription, parse_subscription
from node.features.triggers.recurrence.errors import WhenInvalid
from node.features.triggers.recurrence.rules import RecurrenceRule, parse_rule
from node.features.triggers.recurrence.watermarks import watermark_at
from node.features.triggers.recurrence.zones import read_zone
from node.features.triggers.webhooks.settings import WebhookSettings, parse_webhook
from node.language.durations import DurationInvalid, parse_duration_or_days
from node.language.v2.expressions.grammar import compile_expression
from node.language.v2.expressions.scope import ExpressionError
from node.language.v2.steps.approval_decisions import signal_chars_max
from thaiyyal.api.workflows.names import format_pinned_name, split_name

AFTER_MAX: Final = 10
INPUTS_BYTES_MAX: Final = 32 * 1024
_DAY_S: Final = 86_400.0
START_WITHIN_S_MAX: Final = 366 * _DAY_S
FINISH_WITHIN_S_MAX: Final = 366 * _DAY_S
SPREAD_S_MAX: Final = _DAY_S

ScheduleName = Annotated[str, Meta(min_length=1, max_length=100, pattern=r"^[A-Za-z0-9._~-]+$(?!\n)")]
DurationText = Annotated[str, Meta(min_length=1, max_length=40, examples=["30m", "4h", "7d"])]
Tags = Annotated[
    dict[Annotated[str, Meta(max_length=100)], Annotated[str, Meta(max_length=500)]], Meta(max_length=32)
]
OnFull = Literal["queue", "reject", "cancel_oldest"]
OnConflict = Literal["queue", "reject", "use_existing", "replace"]


class Turns(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The limit on concurrent runs, and what happens to a run above it. It works as in a workflow's policy."""

    max: Annotated[int, Meta(ge=1, le=UNLIMITED)] = 1
    on_full: OnFull | None = None
    key: ShortText | None = None


class TriggerSignal(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A signal that each delivery, event or message sends to the execution with a business key.

    `key` and `payload` are expressions, such as `request.body.order_id`. The default payload is the body of a webhook
    delivery, or the whole event or message. With `start`, the workflow is started if no execution can receive the
    signal.
    """

    name: Annotated[str, Meta(min_length=1, max_length=signal_chars_max)]
    key: ShortText
    payload: Annotated[str, Meta(min_length=1, max_length=2000)] | None = None
    start: bool = False


class ScheduleBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """The body of `PUT /v1/schedules/{name}`.

    `when` has exactly one of `cron`, `every` (with `from`), `at`, `event`, `hook` or the name of a message trigger, and
    optionally a `zone`. Strings in `inputs` can use `{{ schedule.time }}`, `{{ schedule.since }}`,
    `{{ schedule.previous }}` and
    `{{ schedule.event }}`. For a webhook, `{{ request }}` is the same as `{{ schedule.event }}`.

    `on_conflict` applies if the workflow's business key is in use. With `signal`, the trigger sends a signal by key.
    """

    workflow: WorkflowName
    when: Annotated[dict[str, Any], Meta(min_length=1, max_length=16)]
    version: Annotated[int, Meta(ge=1)] | LabelName | None = None
    inputs: InputsObject | UnsetType = UNSET
    calendar: ScheduleName | None = None
    on_closed: Literal["skip", "next_open", "previous_open"] = "skip"
    after: Annotated[list[ScheduleName], Meta(max_length=AFTER_MAX)] = []
    concurrency: Turns = Turns()
    start_within: DurationText | None = None
    finish_within: DurationText | None = None
    tell: WorkflowName | None = None
    pause_after: Annotated[int, Meta(ge=0, le=1000)] = 0
    spread: DurationText | None = None
    priority: Annotated[int, Meta(ge=0, le=9)] = 5
    tags: Tags = {}
    description: Annotated[str, Meta(max_length=1000)] = ""
    on_conflict: OnConflict = "queue"
    signal: TriggerSignal | None = None

    @property
    def operates(self) -> bool:
        """Whether the trigger changes running executions, which its owner must be allowed to do."""
        return self.signal is not None or self.on_conflict == "replace"

    def __post_init__(self) -> None:
        """Split the version off `workflow`, because access policies refer to the bare workflow ID."""
        workflow, version = split_name(self.workflow, self.version)
        force_setattr(self, "workflow", workflow)
        force_setattr(self, "version", version)
        force_setattr(self, "tell", self.tell and format_pinned_name(*split_name(self.tell)))
        if self.signal is not None and self.concurrency == Turns():
            force_setattr(self, "concurrency", Turns(UNLIMITED))


class ScheduleInvalid(ValueError):
    """A schedule definition is invalid. `path` names the invalid field."""

    def __init__(self, path: str, message: str) -> None:
        super().__init__(message)
        self.path = path


@dataclass(frozen=True, slots=True)
class ScheduleDefinition:
    """A parsed and validated schedule. `rule` is None if events, a webhook or messages start it."""

    body: ScheduleBody
    rule: RecurrenceRule | None
    zone: str
    start_within_s: float | None
    finish_within_s: float
    spread_s: float
    subscription: TriggerSubscription | None = None
    webhook: WebhookSettings | None = None

    @property
    def on_full(self) -> OnFull:
        """The overlap policy. Deliveries are queued by default, so none is lost; scheduled runs are skipped."""
        return self.body.concurrency.on_full or ("reject" if self.rule is not None else "queue")


_KINDS: Final = ("cron", "every", "at", "event", "hook")
_decode: Final = msgspec_json.Decoder(ScheduleBody).decode
encode: Final = msgspec_json.Encoder().encode


@lru_cache(4096)
def definition_of(text: bytes) -> ScheduleDefinition:
    """Parse the JSON of a schedule. Raises `ScheduleInvalid` or `msgspec.ValidationError`."""
    return build_definition(_decode(text))


def build_definition(body: ScheduleBody) -> ScheduleDefinition:
    """Build a definition. Raises `ScheduleInvalid` for errors that the body's types cannot rule out."""
    given = [name for name in _KINDS if name in body.when] + [name for name in body.when if "." in name]
    if len(given) != 1:
        found = f", not {' and '.join(given)}" if given else ", or a trigger such as kafka.messages"
        raise ScheduleInvalid("when", f"needs one of {', '.join(_KINDS)}{found}")
    rule = subscription = webhook = None
    try:
        if given[0] in ("cron", "every", "at"):
            rule = parse_rule(body.when)
        elif given[0] == "hook":
            webhook = parse_webhook(body.when)
        elif "." in given[0]:
            subscription = parse_subscription(body.when, given[0])
        zone = rule.zone if rule is not None else read_zone(body.when.get("zone", "UTC")).key
    except WhenInvalid as error:
        raise ScheduleInvalid(error.path, str(error)) from None
    if rule is None:
        if given[0] == "event":
            _check_event(body.when)
        for name in ("calendar", "start_within", "spread", "after"):
            if getattr(body, name):
                raise ScheduleInvalid(name, f"applies only to time-based schedules, not to `when.{given[0]}`")
    if body.signal is not None:
        _check_signal(body, body.signal, rule, webhook)
    if len(set(body.after)) < len(body.after):
        raise ScheduleInvalid("after", "lists a schedule twice")
    if body.concurrency.key is not None:
        if body.after:  # A run holds its slot while it waits for dependencies, which might need that slot.
            raise ScheduleInvalid(
                "concurrency.key", "cannot be combined with `after`; put it into the workflow's `policy`"
            )
        try:
            compile_expression(body.concurrency.key)
        except ExpressionError as error:
            raise ScheduleInvalid("concurrency.key", str(error)) from None
    if body.on_closed != "skip" and body.calendar is None:
        raise ScheduleInvalid("on_closed", "needs a `calendar`")
    return ScheduleDefinition(
        body,
        rule,
        zone,
        _parse_seconds(body.start_within, "start_within", START_WITHIN_S_MAX),
        _parse_seconds(body.finish_within, "finish_within", FINISH_WITHIN_S_MAX) or 0.0,
        _parse_seconds(body.spread, "spread", SPREAD_S_MAX) or 0.0,
        subscription,
        webhook,
    )


def _check_signal(
    body: ScheduleBody, signal: TriggerSignal, rule: RecurrenceRule | None, webhook: WebhookSettings | None
) -> None:
    if rule is not None:
        raise ScheduleInvalid("signal", "applies only to webhooks, events and message triggers")
    others = {
        # A full queue would block the signals that its executions wait for.
        "concurrency": body.concurrency != Turns(UNLIMITED),
        "on_conflict": body.on_conflict != "queue",
        "when.answer": webhook is not None and webhook.answer,
        "when.retry_failed": webhook is not None and webhook.retry_failed,
    }
    for path in filter(others.get, others):
        raise ScheduleInvalid(path, "cannot be combined with `signal`")
    known = {"schedule", "request"} if webhook is not None else {"schedule"}
    for path, text in (("signal.key", signal.key), ("signal.payload", signal.payload or "null")):
        try:
            expression = compile_expression(text)
        except ExpressionError as error:
            raise ScheduleInvalid(path, str(error)) from None
        calls = {each.name for each in expression.calls} & {"link", "now"}
        if expression.names - known or expression.nodes or expression.secrets or calls:
            source = "request.body" if webhook is not None else "schedule.event"
            raise ScheduleInvalid(path, f"can use only the delivery's own data, as in `{source}.id`")


def _check_event(when: Mapping[str, Any]) -> None:
    for name in when:
        if name not in ("event", "source", "zone"):
            raise ScheduleInvalid(f"when.{name}", "cannot be combined with `event`")
    for name in ("event", "source"):
        text = when.get(name, "x")
        if type(text) is not str or not 0 < len(text) <= 500:
            raise ScheduleInvalid(f"when.{name}", "must be a string of 1 to 500 characters")


def _parse_seconds(text: str | None, path: str, seconds_max: float) -> float | None:
    if text is None:
        return None
    try:
        seconds = parse_duration_or_days(text) / 1e9
    except DurationInvalid as error:
        raise ScheduleInvalid(path, str(error)) from None
    if not 0 < seconds <= seconds_max:
        raise ScheduleInvalid(path, f"must be more than 0 and at most {seconds_max / _DAY_S:g} days")
    return seconds


def with_interval_start(text: bytes, now: float, known: bytes | None = None) -> bytes:
    """Return the definition with `from` filled in, if it has an `every` rule without one.

    The interval counts from `now`. If the `known` definition has the same interval and zone, its `from` is reused, so
    that saving a schedule again does not shift its times.
    """
    data = msgspec_json.decode(text)
    when = data["when"]
    if "every" not in when or "from" in when:
        return text
    before = msgspec_json.decode(known)["when"] if known is not None else {}
    if "from" in before and before.get("every") == when["every"] and before.get("zone") == when.get("zone"):
        when["from"] = before["from"]
    else:
        try:
            when["from"] = watermark_at(now, when.get("zone", "UTC")).local
        except ValueError:
            return text  # The unknown zone is reported when the definition is parsed.
    return msgspec_json.encode(data)
