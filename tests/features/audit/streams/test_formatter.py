"""Tests filters on undecoded records, OCSF events, destination URLs, and the parsing of collector responses."""

from __future__ import annotations

import json
from functools import cache

import jsonschema
import pytest
from hypothesis import given
from hypothesis import strategies as st
from ocsf_json_schema import OcsfJsonSchema, OcsfJsonSchemaEmbedded, get_ocsf_schema

from node.coordinator.state.audit.audit_records import AuditRecord, text_of
from node.features.api import routes
from node.features.audit.storage.record_filter import AuditRecordFilter
from node.features.audit.storage.stubs import parse_record_time
from node.features.audit.streams import ocsf, otlp_logs
from node.features.audit.streams.destinations import parse_destination
from node.features.audit.streams.formatter import AuditStreamFormatter, parse_record_number
from node.features.audit.streams.progress import RejectedRecords, StreamProgress
from node.features.audit.streams.state import AuditStreamSpec

WORDS = st.sampled_from(
    [
        "",
        "a",
        "ab",
        'a,"tenant":"ab",',
        ',"action":"a"',
        ',"outcome":"x',
        "repeated",
        "done",
        "".join("done"),
        "\\",
    ]
)
RECORDS = st.builds(
    AuditRecord,
    number=st.integers(1, 2**53),
    at=st.integers(0, 2**44),
    **dict.fromkeys(["tenant", "who", "action", "target", "about", "outcome", "receipt"], WORDS),
)


@given(st.lists(RECORDS, max_size=10), st.none() | WORDS, st.lists(WORDS, max_size=2), st.booleans())
def test_filters_select_the_same_records_as_a_search_for_any_input(records, tenant, actions, refused):
    shape = AuditStreamFormatter(
        AuditStreamSpec(to="", tenant=tenant, actions=tuple(actions), only_refused=refused), "s", "c"
    )
    wanted = AuditRecordFilter(tenant=tenant, actions=frozenset(actions), refused=refused)
    chosen = shape.select(list(map(text_of, records)))
    assert chosen == [text_of(each) for each in records if wanted.matches(each)]
    assert [(parse_record_number(text), parse_record_time(text)) for text in chosen] == [
        (each.number, each.at) for each in records if wanted.matches(each)
    ]


@cache
def validator(class_uid):
    schemas = OcsfJsonSchemaEmbedded(OcsfJsonSchema(get_ocsf_schema(version=ocsf.VERSION)))
    name = {3001: "account_change", 3002: "authentication", 6003: "api_activity"}[class_uid]
    return jsonschema.Draft202012Validator(schemas.get_class_schema(name))


SHAPE = AuditStreamFormatter(AuditStreamSpec(to="", form="ocsf"), "siem", "c1")
FULL = {
    "target": "t",
    "about": "a",
    "how": "token",
    "role": "admin",
    "address": "10.0.0.7",
    "request": "r",
    "node": "n",
    "count": 3,
    "salt": "s",
    "receipt": "{}",
}


def event_of(action, tenant="shop", **more):
    [body] = SHAPE.format_records(
        [text_of(AuditRecord(7, 1797489077351, tenant, "local:ann", action, **more))]
    )
    event = json.loads(body)
    validator(event["class_uid"]).validate(event)
    return event


def test_records_of_every_action_and_outcome_fit_the_schemas_of_ocsf():
    actions = [route.name for route in routes()] + ["joinCluster", "auditStreamDown", "connect", "useLogin"]
    kinds = {event_of(action, **FULL)["type_uid"]: action for action in actions}
    assert {uid // 100 for uid in kinds} == {3001, 3002, 6003}
    for action in kinds.values():
        event_of(action, tenant="")
        for outcome in ("repeated", "forbidden", "unauthenticated"):
            event_of(action, outcome=outcome, **FULL)
        for address in (
            "::1",
            "fe80::1%eth0",
            "::ffff:10.0.0.7",
            "unix",
            "0000:0000:0000:0000:0000:ffff:10.100.100.100",
        ):
            event_of(action, address=address)
    mark = json.loads(
        SHAPE.format_mark(
            StreamProgress(0, 9, b"h", ((1, 2),), 3, (RejectedRecords(4, 4, 1, ""),)), 1797489077351
        )
    )
    validator(6003).validate(mark)
    assert mark["unmapped"]["mark"]["up_to"] == 9


@pytest.mark.parametrize(
    ("action", "outcome", "type_uid", "status"),
    [
        ("startExecution", "done", 600301, "Success"),
        ("deleteWorkflow", "forbidden", 600304, "Failure"),
        ("listAudit", "unauthenticated", 300201, "Failure"),
        ("finishDeviceLogin", "done", 300201, "Success"),
        ("endLogin", "done", 300202, "Success"),
        ("createSession", "done", 300201, "Success"),
        ("endSession", "done", 300202, "Success"),
        ("grantRole", "repeated", 300107, "Success"),
    ],
)
def test_an_ocsf_event_has_the_right_type_and_all_fields_of_its_record(action, outcome, type_uid, status):
    fields = {name: f"the {name}" for name, value in FULL.items() if isinstance(value, str)}
    event = event_of(action, outcome=outcome, **fields)
    assert (event["type_uid"], event["status"], event["metadata"]["sequence"]) == (type_uid, status, 7)
    for value in (*fields.values(), action, outcome, "shop", "local:ann"):
        assert json.dumps(value) in json.dumps(event)


@pytest.mark.parametrize(
    ("text", "origin", "url"),
    [
        ("https://Siem.example/in/KEY?x=1", "https://siem.example:443", "https://siem.example/in/KEY?x=1"),
        ("otlp://collector", "otlp://collector:4318", "https://collector:4318/v1/logs"),
        ("otlp+http://[::1]:80/otlp/v1/logs", "otlp+http://[::1]:80", "http://[::1]/otlp/v1/logs"),
    ],
)
def test_urls_get_the_default_port_and_path(text, origin, url):
    assert (parse_destination(text).origin, parse_destination(text).url) == (origin, url)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "https",
        "siem:6514",
        "syslog://siem",
        "https://",
        "https://a:0",
        "https://a:99999",
        "https://[::1",
        "https://a..b",
        "https://u:hunter2@a",
        "https://ä",
        "https://a/\n",
        "syslog+tls://a/x",
    ],
)
def test_an_invalid_url_is_rejected_without_being_echoed(text):
    with pytest.raises(ValueError, match=r"^must ") as refused:
        parse_destination(text)
    assert "hunter2" not in str(refused.value)


@given(st.binary(max_size=30) | st.binary(max_size=12).map(lambda inner: b"\x0a%c%b" % (len(inner), inner)))
def test_any_collector_response_parses_to_a_count(answer):
    count, why = otlp_logs.parse_rejections(answer)
    assert count >= 0
    assert isinstance(why, str)
