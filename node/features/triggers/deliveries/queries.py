"""The leader queries and mutations for webhooks, events and stored deliveries."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec import Struct

from node.cluster.rpc.queries import Mutation, Query
from node.coordinator.interface.authorization import workflow_of
from node.errors import NotFound, TooLarge
from node.features.triggers import state as commands
from node.features.triggers.definition import INPUTS_BYTES_MAX, definition_of
from node.features.triggers.lookups import is_workflow_classified
from node.features.triggers.rows import DELIVERIES, SCHEDULE_PROGRESS, WebhookDelivery
from node.features.triggers.run_lifecycle import SCHEDULES
from node.features.triggers.views import get_authorized_schedule
from node.values.fields import Plain, Value

if TYPE_CHECKING:
    from node.coordinator.interface.leader import Coordinator

_STARTED_MAX: Final = 1000
"""The most runs that one request can start. The leader finds the matches without yielding to its event loop."""


class WebhookView(Struct, frozen=True, array_like=True):
    """The data needed to verify a webhook delivery and start its run. `now` is the time on the voters' clocks."""

    definition: Plain
    inputs: Value | None
    key: Value
    since: float
    now: float
    is_marked: bool = False  # If the workflow has classified data, deliveries are stored only in their runs.
    is_paused: bool = False


def _starts_classified_workflow(leader: Coordinator, tenant: str, name: str) -> bool:
    schedule = SCHEDULES.of(leader.state).get((tenant, name))
    if schedule is None or not leader.state.vault.has_class_keys:
        return False
    return is_workflow_classified(
        leader, tenant, schedule.workflow, definition_of(schedule.definition).body.version
    )


class GetWebhook(Query[WebhookView], frozen=True, tag=9):
    """Returns the webhook of a schedule. Raises `NotFound`."""

    method = "engine.schedules"
    allowed_callers = "any node"
    tenant: str
    name: str

    async def execute(self, leader: Coordinator) -> WebhookView:
        key = self.tenant, self.name
        schedule = get_authorized_schedule(leader, key)
        if not schedule.hook:
            raise NotFound(f"{self.name!r} has no webhook")
        progress = SCHEDULE_PROGRESS.of(leader.state)[key]
        now = leader.consensus_wall_time()
        return WebhookView(
            schedule.definition,
            schedule.inputs or None,
            schedule.hook,
            progress.since,
            now,
            _starts_classified_workflow(leader, *key),
            progress.paused is not None,
        )


class EventMatch(Struct, frozen=True, array_like=True):
    """A schedule that an event starts. `event` is the event's index in the query; `now` is as in `WebhookView`."""

    event: int
    name: str
    definition: Plain
    inputs: Value | None
    since: float
    now: float
    is_seen: bool = True
    """Whether the sender may see the schedule. If not, the response omits it."""


class FindSchedulesByEvent(Query[list[EventMatch]], frozen=True, tag=10):
    """Finds the schedules that match each (event type, source) and that the caller is allowed to start.

    Raises `AgreementNeeded` or `TooLarge`.
    """

    method = "engine.schedules"
    allowed_callers = "any node"
    tenant: str
    events: list[tuple[str, str]]

    async def execute(self, leader: Coordinator) -> list[EventMatch]:
        schedules, found, now = SCHEDULES.of(leader.state), [], leader.consensus_wall_time()
        for number, (kind, source) in enumerate(self.events):
            for name in schedules.started_by(self.tenant, kind):
                schedule = schedules[self.tenant, name]
                source_filter = definition_of(schedule.definition).body.when.get("source")
                if source_filter in (None, source) and leader.authorizer.may_start(
                    schedule.workflow, or_wait=True
                ):
                    since = SCHEDULE_PROGRESS.of(leader.state)[self.tenant, name].since
                    inputs = schedule.inputs or None
                    is_visible = leader.authorizer.may_read(workflow_of(schedule.workflow))
                    found.append(
                        EventMatch(number, name, schedule.definition, inputs, since, now, is_visible)
                    )
            if len(found) > _STARTED_MAX:
                text = f"these events would start more than {_STARTED_MAX} runs; send fewer at a time"
                raise TooLarge(f"{text} (limit: started_max)")
        return found


class GetDelivery(Query[Value], frozen=True, tag=11):
    """Returns the content of a stored webhook delivery. Raises `NotFound`."""

    method = "engine.schedules"
    allowed_callers = "any node"
    tenant: str
    name: str
    id: str

    async def execute(self, leader: Coordinator) -> Value:
        get_authorized_schedule(leader, (self.tenant, self.name))
        row = DELIVERIES.of(leader.state).get((self.tenant, self.name, self.id))
        if row is None or not row.event:
            retained = leader.state.limits.schedules.deliveries_kept
            text = f"the delivery {self.id!r} of {self.name!r} is not stored"
            if _starts_classified_workflow(leader, self.tenant, self.name):
                raise NotFound(
                    f"{text}, because its workflow has personal data: retry or fork the run, or have the "
                    "delivery sent again"
                )
            raise NotFound(
                f"{text}: only the last {retained} deliveries are stored, up to {INPUTS_BYTES_MAX} bytes each"
            )
        return row.event


_QUOTING_ERROR_PREFIXES: Final = (
    "the inputs of the schedule",
    "concurrency.key",
    "policy key",
    "the body",
    "the query",
)
"""The prefixes of error messages that may quote a part of the delivery."""


class RecordRejectedDelivery(Mutation[None], frozen=True, tag=131):
    """Logs and stores a rejected delivery."""

    allowed_callers = "any node"
    tenant: str
    name: str
    id: str
    event: Value | None
    reason: str

    async def execute(self, leader: Coordinator, in_doubt: bool) -> None:
        row = WebhookDelivery(leader.consensus_wall_time(), self.event or b"", self.reason)
        # Erasure would not find personal data here.
        if _starts_classified_workflow(leader, self.tenant, self.name):
            what = self.reason.partition(":")[0]
            row = WebhookDelivery(
                row.at,
                b"",
                f"{what}: the details were returned only to the sender"
                if what.startswith(_QUOTING_ERROR_PREFIXES)
                else row.reason,
            )
        command = commands.RecordRejectedDeliveryCommand(self.tenant, self.name, self.id, row)
        await leader.commands.propose(command, size=len(row.event))
