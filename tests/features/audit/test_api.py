"""/v1/audit, and which answers are told to the audit log."""

from __future__ import annotations

import json

import jsonschema

from node.features import schema
from node.features.audit.log.verification.export_verifier import read_authorities, verify
from tests.api_server import Served
from tests.formats import sample


async def ask(served: Served, method: str, path: str, body: object = None) -> tuple[int, bytes]:
    async with served.http.request(method, path, json=body) as response:
        return response.status, await response.read()


async def test_records_are_listed_newest_first_page_by_page(served: Served) -> None:
    older, newer = served.tenant, served.tenant.node.new_tenant()
    for each in (older, newer):
        each.request("PUT", f"/v1/kv/{older.name}", {"value": 1})
    path = f"/v1/audit?target={older.name}"
    page = json.loads((await ask(served, "GET", f"{path}&limit=1"))[1])
    assert [record["tenant"] for record in page["records"]] == [newer.name]
    rest = json.loads((await ask(served, "GET", f"{path}&cursor={page['cursor']}"))[1])
    assert ([record["tenant"] for record in rest["records"]], rest["cursor"]) == ([older.name], None)
    _, document = await ask(served, "GET", "/v1/openapi.json")
    schema = {"$ref": "#/components/schemas/AuditPage", "components": json.loads(document)["components"]}
    jsonschema.validate(page, schema)


async def test_an_export_is_what_the_offline_check_reads(served: Served) -> None:
    [newest] = served.tenant.node.request("GET", "/v1/audit?limit=1")["records"]
    ca = (served.tenant.node.data_dir / "security" / "ca.crt").read_bytes()
    status, content = await ask(served, "GET", "/v1/audit:export")
    found = verify(content.splitlines(keepends=True), read_authorities(ca))
    assert status == 200
    assert found.last >= newest["number"]  # The node adds records in the background.
    assert served.audited[-1].action == "exportAudit", "who takes all of it with him leaves a record"


async def test_the_history_of_nobody_is_an_answer_and_not_a_broken_stream(served: Served) -> None:
    assert (await ask(served, "GET", "/v1/executions/none/history:export"))[0] == 404


async def test_changing_calls_that_are_refused_are_told_with_who_what_and_why(served: Served) -> None:
    await ask(served, "POST", "/v1/executions/none/cancel")
    (told,) = served.audited
    assert (told.action, told.target, told.outcome) == ("cancelExecution", "none", "not_found")
    assert told.caller.address == "127.0.0.1"
    assert told.caller.request_id


async def test_the_target_of_a_refused_call_is_whole(served: Served) -> None:
    await ask(served, "DELETE", "/v1/kv/flags%2Fcheckout")
    assert served.audited[-1].target == "flags/checkout"


async def test_reads_and_what_left_a_command_are_not_told(served: Served) -> None:
    await ask(served, "GET", "/v1/executions/none")
    await ask(served, "POST", "/v1/workflows:validate", {"nodes": 1})
    await ask(served, "POST", "/v1/executions", {"workflow": {"nodes": []}})
    await ask(served, "GET", "/v1/no/such/route")
    assert served.audited == []


async def test_the_routes_of_the_original_server_are_told_too(served: Served) -> None:
    await ask(served, "DELETE", "/api/v1/workflow/delete/none")
    (told,) = served.audited
    assert (told.action, told.target, told.outcome) == ("originalDelete", "none", "http_404")


async def test_actions_are_called_as_the_operations_of_the_api(served: Served) -> None:
    _, content = await ask(served, "GET", "/v1/openapi.json")
    paths = json.loads(content)["paths"].values()
    operations = {operation["operationId"] for methods in paths for operation in methods.values()}
    told = [sample(kind).audit_description() for kind in schema().commands]
    actions = {each.action for each in told if each is not None}
    own = {"joinCluster", "setIdentityIssuer", "deleteClient", "holdCall", "readData", "finishErasure"}
    own |= {"dropAuditRecords", "findAuditRecords", "failAuditArchive", "judgeRelease", "judgeSuggestions"}
    own |= {"changeNodeSettings", "expireApiToken", "auditStreamDown", "keepReportState", "reviewAccess"}
    assert actions - operations <= own, "no call of the API does these"
