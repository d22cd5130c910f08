"""Routes for /v1/data/classes, /v1/data/holds, /v1/data/erasures and /v1/data:scrub."""

from __future__ import annotations

import re
from hashlib import sha256
from typing import Annotated, Final

from msgspec import Meta, Struct
from msgspec.structs import replace

from node.api.call import Call
from node.api.openapi.schema import (
    CREATE_PROBLEMS,
    VALIDATED_UPDATE_PROBLEMS,
)
from node.api.requests.bodies import ReasonText, ShortText
from node.api.requests.idempotency import idempotency_key_of
from node.api.requests.query_parameters import BooleanFlag, Cursor, Limit, Parse, parse_integer
from node.api.requests.short_ids import execution_named
from node.api.responses.problems import ApiError, invalid_value
from node.api.responses.replies import AnyReply, Reply, as_json
from node.api.route_spec import CHECKED_ON_LOOKUP
from node.api.router import Route
from node.api.shared.key_addresses import ADDRESS_CHARS_MAX
from node.authorization.caller import acting_as
from node.authorization.permissions import Permission
from node.errors import ConsentRequired, NotFound
from node.features.privacy.erasure import openapi
from node.features.privacy.erasure import queries as q
from node.features.privacy.erasure.responses import (
    DataClasses,
    ErasurePage,
    ErasurePreview,
    ErasureView,
    ExpiringTotals,
    HoldPage,
    HoldView,
    RetentionPreview,
    ScrubView,
)
from node.features.privacy.erasure.subject_digests import (
    authorize_assuming_approval,
    hash_request_subject,
    require_approval,
    subject_fingerprint,
)
from node.features.privacy.protection.data_classes import DataClass
from node.language.classification.declarations import CLASS_NAME, NONE
from node.schema.json_fields import Doc

TAG: Final = "retention and erasure"
TAG_ABOUT: Final = "Retention of classified data: data classes, legal holds and erasures"
SCHEMAS: Final = openapi.SCHEMAS

keep_s_max: Final = 36_500 * 86_400
_HOLD_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,99}")
_ERASURE_ID: Final = re.compile(r"er-([1-9][0-9]{0,14})")
_DELETIONS: Final = (400, 404, 409, 429, 503, 507)

# ---- data classes ------------------------------------------------------------------------------------------


class ClassBody(Struct, frozen=True, forbid_unknown_fields=True):
    """The complete settings of a data class, for `PUT /v1/data/classes/{name}`.

    `keep_s` is the retention period after an execution ends; null means as long as the history. `dry_run` changes
    nothing, and reports how much data would expire immediately. `erase_expired` is the consent to erase that data.
    """

    keep_s: Annotated[float, Meta(ge=1, le=keep_s_max)] | None = None
    needs_reason: bool = False
    about: ReasonText = ""
    dry_run: bool = False
    erase_expired: bool = False


@Route(
    "GET /v1/data/classes",
    "listClasses",
    Permission.READ,
    {200: DataClasses},
    problems=(400, 503),
    resource="Some",
)
async def list_classes(call: Call) -> AnyReply:
    """List the tenant's data classes, and whether the caller may read the values of each."""
    call.query()
    return Reply(as_json(await call.call_leader(q.ListDataClasses(call.caller.tenant))))


async def _class_before(call: Call) -> object:
    for each in (await call.call_leader(q.ListDataClasses(call.caller.tenant)))["items"]:
        if each["name"] == call.parameters["name"]:
            return {field: each[field] for field in DataClass.__struct_fields__}
    return None


@Route(
    "PUT /v1/data/classes/{name}",
    "putClass",
    Permission.DATA,
    {200: "DataClassOrLoss"},
    body=ClassBody,
    problems=CREATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="data_classes name",
    before=_class_before,
)
async def put_class(call: Call) -> AnyReply:
    """Create or update a data class. Data older than the new retention period is erased permanently.

    If there is such data, the response is 409 with the code `consent_required`, unless `erase_expired` is set.
    """
    await authorize_assuming_approval(call)
    call.query()
    fields, name = await call.read(ClassBody), call.parameters["name"]
    if CLASS_NAME.fullmatch(name) is None or name == NONE:
        raise invalid_value(
            "name",
            "must have at most 32 lowercase letters, digits, _ and -, must start with a letter, and must not be `none`",
        )
    if fields.dry_run:
        return Reply(as_json(RetentionPreview(goes=await _count_expiring(call, name, fields.keep_s))))
    if not fields.erase_expired:
        await _refuse_erasure(call, name, fields.keep_s)
    await require_approval(call, fields)
    row = DataClass(fields.keep_s, fields.needs_reason, fields.about)
    return Reply(as_json(await call.call_leader(q.PutDataClassMutation(call.caller.tenant, name, row))))


async def _refuse_erasure(call: Call, name: str, keep_s: float | None) -> None:
    known = (await call.call_leader(q.ListDataClasses(call.caller.tenant)))["items"]
    before = next((each["keep_s"] for each in known if each["name"] == name), None)
    if keep_s == before or (keep_s and before and keep_s > before):
        return
    expiring = await _count_expiring(call, name, keep_s)
    if expiring.executions or expiring.values:
        raise ConsentRequired(
            f"the new retention period permanently erases data of the class {name} "
            f"(executions: {expiring.executions:,}, key-value entries: {expiring.values:,})",
            field="erase_expired",
        )


async def _count_expiring(call: Call, name: str, keep_s: float | None) -> ExpiringTotals:
    executions, values, after = 0, 0, b""
    while True:
        counts = await call.call_leader(q.CountExpiring(call.caller.tenant, name, keep_s, after))
        executions, values, after = executions + counts.executions, values + counts.values, counts.after
        if not after:
            return ExpiringTotals(executions=executions, values=values)


@Route(
    "DELETE /v1/data/classes/{name}",
    "deleteClass",
    Permission.DATA,
    problems=_DELETIONS,
    row="data_classes name",
    before=_class_before,
)
async def delete_class(call: Call) -> None:
    """Delete a data class that no registered workflow uses."""
    call.query()
    await call.call_leader(q.DeleteDataClassMutation(call.caller.tenant, call.parameters["name"][:200]))


# ---- legal holds -------------------------------------------------------------------------------------------


class HoldBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A legal hold, for `PUT /v1/data/holds/{name}`.

    Set exactly one of `subject`, `workflow` and `execution`. Neither `why` nor the name may contain the subject.
    """

    why: ReasonText
    subject: str | None = None
    workflow: ShortText | None = None
    execution: Annotated[str, Meta(min_length=1, max_length=ADDRESS_CHARS_MAX)] | None = None


@Route(
    "GET /v1/data/holds",
    "listHolds",
    Permission.DATA,
    {200: HoldPage},
    problems=(400, 503),
    is_dry_run=True,
)
async def list_holds(call: Call, *, limit: Limit = 100, cursor: Cursor = None) -> AnyReply:
    """List the tenant's legal holds, sorted by name."""
    page = await call.call_leader(q.ListLegalHolds(call.caller.tenant, limit, cursor or ""))
    return Reply(as_json({"items": page.items, "cursor": page.cursor}))


@Route(
    "PUT /v1/data/holds/{name}",
    "putHold",
    Permission.DATA,
    {200: HoldView},
    body=HoldBody,
    problems=VALIDATED_UPDATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
    row="data_holds name",
)
async def put_hold(call: Call) -> AnyReply:
    """Place a legal hold that protects the data of a person, workflow or execution from erasure, expiry and purge."""
    await authorize_assuming_approval(call)
    call.query()
    fields, name = await call.read(HoldBody), call.parameters["name"]
    given = [each for each in (fields.subject, fields.workflow, fields.execution) if each is not None]
    if len(given) != 1 or not given[0]:
        raise invalid_value("subject", "a legal hold needs exactly one of subject, workflow and execution")
    subject = (
        await hash_request_subject(call, fields.subject, name=name, why=fields.why) if fields.subject else b""
    )
    if _HOLD_NAME.fullmatch(name) is None:
        raise invalid_value("name", "must have at most 100 letters, digits and ._-, such as case-17")
    _check_reason(fields.why)
    await require_approval(call, fields, subject)
    with acting_as(replace(call.caller, permission="")):  # `data:manage` covers all workflows of the tenant
        execution = await execution_named(call, fields.execution or "")
        mutation = q.PutLegalHoldMutation(
            call.caller.tenant, name, fields.why, subject, fields.workflow or "", execution
        )
        return Reply(as_json(await call.call_leader(mutation)))


@Route(
    "DELETE /v1/data/holds/{name}", "releaseHold", Permission.DATA, problems=_DELETIONS, row="data_holds name"
)
async def release_hold(call: Call) -> None:
    """Release a legal hold. Data that was retained only because of it is erased permanently."""
    call.query()
    await call.call_leader(q.ReleaseLegalHoldMutation(call.caller.tenant, call.parameters["name"][:200]))


# ---- erasures -------------------------------------------------------------------------------------------------


class ErasureBody(Struct, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A request to erase a person's data, for `POST /v1/data/erasures`.

    `why` is stored, and must not contain the subject. `now` terminates live executions and scrubs the disks
    immediately. `shared` also erases data that is about other people too. `dry_run` only reports what would be erased.
    """

    subject: str
    why: ReasonText = ""
    now: bool = False
    shared: bool = False
    dry_run: bool = False


@Route(
    "POST /v1/data/erasures",
    "eraseSubject",
    Permission.DATA_ERASE,
    {200: ErasurePreview, 201: ErasureView},
    body=ErasureBody,
    problems=CREATE_PROBLEMS,
    resource=CHECKED_ON_LOOKUP,
)
async def erase_subject(call: Call) -> AnyReply:
    """Permanently erase all classified data of a data subject. The erasure continues in the background."""
    await authorize_assuming_approval(call)
    call.query()
    fields, tenant = await call.read(ErasureBody), call.caller.tenant
    subject = await hash_request_subject(call, fields.subject, why=fields.why)
    if fields.dry_run:
        preview = await call.call_leader(q.PreviewErasure(tenant, subject))
        return Reply(as_json(preview | {"fingerprint": subject_fingerprint(subject)}))
    _check_reason(fields.why)
    if not fields.shared and (
        count := (await call.call_leader(q.PreviewErasure(tenant, subject)))["found"]["shared"]
    ):
        text = f"{count} of this person's executions and values {'is' if count == 1 else 'are'} also about other people"
        raise ApiError("data_shared", f"{text}, whose data in them would be erased too")
    await require_approval(call, fields, subject)
    key = _deduplication_key(call, fields, subject)
    erasure = await call.call_leader(
        q.RequestErasureMutation(tenant, subject, fields.why, fields.now, fields.shared, key)
    )
    location = f"Location: /v1/data/erasures/{erasure['id']}\r\n".encode()
    return Reply(as_json(erasure), status=201, headers=location)


def _deduplication_key(call: Call, fields: ErasureBody, subject: bytes) -> str:
    """Return the key that identifies retries of this request, or "" without an idempotency key.

    It covers only two bytes of the subject's digest: enough to detect a reused key, but too few to reveal who was
    erased.
    """
    key = idempotency_key_of(call, None)
    parts = key, fields.why, fields.now, fields.shared, subject[-2:]
    return "" if key is None else sha256(repr(parts).encode()).hexdigest()[:32]


@Route(
    "GET /v1/data/erasures",
    "listErasures",
    Permission.DATA_ERASE,
    {200: ErasurePage},
    problems=(400, 503),
    is_dry_run=True,
)
async def list_erasures(
    call: Call,
    *,
    open: Annotated[BooleanFlag, Doc("Return only unfinished erasures.")] = False,
    limit: Limit = 100,
    cursor: Annotated[int, Parse(parse_integer), Doc("The cursor from the previous page.")] = 0,
) -> AnyReply:
    """List the tenant's erasures, newest first, with what each is waiting for."""
    page = await call.call_leader(q.ListErasures(call.caller.tenant, limit, cursor, open))
    return Reply(as_json({"items": page.items, "cursor": page.cursor}))


@Route(
    "GET /v1/data/erasures/{id}",
    "getErasure",
    Permission.DATA_ERASE,
    {200: ErasureView},
    problems=(400, 404, 503),
    is_dry_run=True,
)
async def get_erasure(call: Call) -> AnyReply:
    """Get an erasure, including its signed receipt once it is done."""
    return Reply(as_json(await call.call_leader(q.GetErasure(call.caller.tenant, _erasure_number(call)))))


@Route(
    "POST /v1/data/erasures/{id}/withdraw",
    "withdrawErasure",
    Permission.DATA_ERASE,
    {200: ErasureView},
    problems=_DELETIONS,
    row="erasures id",
)
async def withdraw_erasure(call: Call) -> AnyReply:
    """Withdraw an erasure that has not erased anything yet."""
    return Reply(
        as_json(await call.call_leader(q.WithdrawErasureMutation(call.caller.tenant, _erasure_number(call))))
    )


@Route(
    "POST /v1/data/erasures/{id}/expedite",
    "expediteErasure",
    Permission.DATA_ERASE,
    {200: ErasureView},
    problems=_DELETIONS,
    row="erasures id",
)
async def expedite_erasure(call: Call) -> AnyReply:
    """Terminate the executions that an erasure is waiting for, then erase their data and scrub the disks."""
    return Reply(
        as_json(await call.call_leader(q.ExpediteErasureMutation(call.caller.tenant, _erasure_number(call))))
    )


def _erasure_number(call: Call) -> int:
    call.query()
    found = _ERASURE_ID.fullmatch(call.parameters["id"])
    if found is None:
        raise NotFound("there is no such erasure: erasure IDs look like er-1")
    return int(found[1])


def _check_reason(why: str) -> None:
    if not why.strip():
        raise invalid_value("why", "give a reason, such as the date of the request or a case number")


# ---- scrubs ---------------------------------------------------------------------------------------------------


@Route(
    "POST /v1/data:scrub", "scrubDisks", Permission.DATA, {200: ScrubView}, problems=(400, 409, 429, 503, 507)
)
async def scrub_disks(call: Call) -> AnyReply:
    """Start a scrub, in which every voter removes erased or replaced data from its disk in the background."""
    call.query()
    return Reply(as_json(await call.call_leader(q.StartScrubMutation())))


@Route(
    "GET /v1/data:scrub", "getScrub", Permission.DATA, {200: ScrubView}, problems=(400, 503), is_dry_run=True
)
async def get_scrub(call: Call) -> AnyReply:
    """Get the latest scrub, and the nodes that it is waiting for."""
    call.query()
    return Reply(as_json(await call.call_leader(q.GetScrub())))
