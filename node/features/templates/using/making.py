"""Trying, using and updating, from the request to the answer."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final, TypeVar

import msgspec
from msgspec import Raw
from msgspec.structs import replace

from node.api.idempotency import key_as_sent
from node.api.problems import ApiError
from node.api.replies import AnyReply, Reply, as_json
from node.api.server import Call
from node.caller import DRY_RUN, acting_as
from node.errors import AgreementNeeded, Conflict, Forbidden, Problem, RequestInvalid, Unsigned
from node.features.templates.background import Keeping
from node.features.templates.gallery import Found, template_for
from node.features.templates.using.bodies import TemplateTrialBody, TemplateUpdateBody, TemplateUseBody
from node.features.templates.using.inner import called, found, lacks_of
from node.features.templates.using.messages import Job, Lack, Made, Refused, ToTry
from node.features.templates.using.origins import made_workflow
from node.rights.judge import SOME
from node.rights.permissions import Permission
from node.sampling.trying import try_sample, verdict_reply

T = TypeVar("T", Made, ToTry)

_NAMED_MAX: Final = 10  # in a refusal


async def tried(call: Call, fields: TemplateTrialBody) -> AnyReply:
    """See `api.try_template`."""
    source = await _template_of(call)
    trial = await _computed(call, ToTry, source, fields.answers, task="try", sample=fields.sample)
    key = key_as_sent(call, None)
    try:
        verdict = await try_sample(
            call, trial.workflow, trial.values, wait_s=fields.wait_s, name=trial.sample, key=key
        )
    except AgreementNeeded as error:
        if fields.asks_others:
            raise
        raise Forbidden(error.message) from None
    return verdict_reply(verdict | {"sample": trial.sample})


async def used(call: Call, fields: TemplateUseBody) -> AnyReply:
    """See `api.use_template`."""
    await _check_author(call)
    source = await _template_of(call)
    card, id = source.entry.card_object(), fields.id or source.entry.name
    _check_offered(source, fields.hash)
    made = await _computed(call, Made, source, fields.answers, task="use", workflow_id=id)
    lacks, existing = await lacks_of(call, made, id), await found(call, "workflows", id)
    version = msgspec.json.decode(existing["version"]) if existing else None
    answer = _answer(id, made, lacks) | {"existing_version": version}
    if fields.dry_run:
        return Reply(as_json(answer))
    _check_whole(made, () if fields.despite_lacks else lacks)
    registration = {
        "name": card["title"],
        "description": card["description"],
        "if_version": fields.if_version,
        "hold": fields.hold,
        "reason": fields.reason or f"made from {_edition(source)}",
        "check_callers": True,
    }
    return await _registered(call, answer, registration)


async def updated(call: Call, fields: TemplateUpdateBody) -> AnyReply:
    """See `api.update_from_template`."""
    await _check_author(call)
    with _as_reader(call):
        view, origin = await made_workflow(call)
    source = await template_for(call, origin.catalogue, origin.name)
    _check_offered(source, fields.hash)
    payload, results = bytes(view.payload or b""), msgspec.json.encode(fields.results)
    made = await _computed(
        call,
        Made,
        source,
        fields.answers,
        task="update",
        workflow_id=view.id,
        payload=payload,
        choices=fields.choices,
        results=results,
    )
    lacks = await lacks_of(call, made, view.id)
    answer = _answer(view.id, made, lacks) | {
        "version": view.version,
        "before": Raw(payload),
        "from": {"version": origin.version, "hash": origin.hash},
        "to": {"version": source.entry.version, "hash": source.entry.hash},
        "is_current": made.is_current,
    }
    if fields.dry_run or made.is_current:
        return Reply(as_json(answer))
    if fields.if_version not in (None, view.version):
        text = f"{view.id} is at version {view.version}, not {fields.if_version}: somebody has changed it"
        raise Conflict(f"{text}. Look at the update again")
    _check_whole(made, () if fields.despite_lacks else lacks)
    if made.open:
        advice = 'Give `choices`: "mine" or "template", by the keys of the conflicts.'
        raise _refusal("you and the template have both changed", made.open, advice)
    if made.failed and not fields.despite_samples:
        advice = "Give `results` for steps of your own, or `despite_samples` if you mean it to differ."
        raise _refusal("the result does not pass", made.failed, advice)
    reason = f"updated to {_edition(source)}{', despite its samples' * bool(made.failed)}"
    registration = {
        "name": view.name,
        "description": view.description,
        "if_version": view.version,
        "if_hash": view.hash,
        "hold": fields.hold,
        "reason": fields.reason or reason,
        "check_callers": not fields.force,
    }
    return await _registered(call, answer, registration)


async def _check_author(call: Call) -> None:
    """Also a dry run is for those who write workflows. The registration judges the one that it is about."""
    with suppress(AgreementNeeded, Unsigned):
        await call.check(Permission.WRITE, SOME)


@contextmanager
def _as_reader(call: Call) -> Iterator[None]:
    """What is only looked up takes the permission to read, and nobody's agreement."""
    caller = call.caller
    with acting_as(
        replace(caller, asks=Permission.WORKFLOWS.value, agreed=(DRY_RUN,)) if caller.asks else caller
    ):
        yield


async def _template_of(call: Call) -> Found:
    await call.check(Permission.WORKFLOWS, SOME)
    return await template_for(call, call.parameters["catalogue"], call.parameters["name"])


def _check_offered(source: Found, hash: str | None) -> None:
    if why := source.entry.withdrawn:
        advice = "Take another one: `thaiyyal-node templates search`. What is made from it goes on as it is."
        text = f"{source.catalogue}/{source.entry.name} is withdrawn: {why}"
        raise ApiError("conflict", text, what_to_do=advice)
    if hash not in (None, source.entry.hash):
        raise Conflict(f"the template has changed meanwhile, and is {_edition(source)}: look at it again")


def _check_whole(made: Made, lacks: Sequence[Lack]) -> None:
    if made.unanswered:
        problems = [Problem(f"answers.{name}", "is required") for name in made.unanswered]
        raise RequestInvalid(f"the template needs answers: {', '.join(made.unanswered)}", problems=problems)
    if lacks:
        advice = "Make what lacks, or give `despite_lacks`: its executions fail until it is there."
        raise _refusal("the workflow could not run", [each.why for each in lacks], advice)


def _refusal(what: str, things: Sequence[str], advice: str) -> ApiError:
    more = f"; and {len(things) - _NAMED_MAX} more" if len(things) > _NAMED_MAX else ""
    return ApiError("conflict", f"{what}: {'; '.join(things[:_NAMED_MAX])}{more}", what_to_do=advice)


async def _computed(call: Call, kind: type[T], source: Found, answers: dict[str, Any], **more: Any) -> T:
    job = Job(
        catalogue=source.catalogue,
        name=source.entry.name,
        files=source.files,
        answers=msgspec.json.encode(answers),
        packages=[] if kind is ToTry else list((await call.node.catalog.shelf()).values()),
        loaded=[each["name"] for each in call.node.step_types()],
        **more,
    )
    ending = await call.node.part(Keeping).filling.carry_out(job, who=call.caller.subject)
    if isinstance(ending, Refused):
        raise RequestInvalid(ending.message, problems=[Problem(*each) for each in ending.problems])
    assert isinstance(ending, kind)
    return ending


def _answer(id: str, made: Made, lacks: list[Lack]) -> dict[str, Any]:
    return {
        "id": id,
        "workflow": Raw(made.workflow),
        "needs": made.needs,
        "lacks": lacks,
        "unanswered": made.unanswered,
        **{name: Raw(value) for name, value in made.told.items()},
        "registered": None,
    }


async def _registered(call: Call, answer: dict[str, Any], fields: dict[str, Any]) -> AnyReply:
    """A refusal, and where it waits for others, as the registration says it."""
    body = msgspec.json.encode({"id": answer["id"], "workflow": answer["workflow"], **fields})
    reply = await called(call, "POST", "/v1/workflows", body)
    if reply.status not in (200, 201):
        return reply
    document = answer | {"registered": Raw(reply.body.strip())}
    return Reply(as_json(document), status=reply.status, headers=reply.headers)


def _edition(source: Found) -> str:
    return f"{source.catalogue}/{source.entry.name} {source.entry.version}"
