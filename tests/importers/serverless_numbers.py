"""Import coverage statistics for Serverless Workflow."""

from __future__ import annotations

from node.features.importers.converters.pipeline import import_source
from tests.importers.numbers import ImportCoverage, Row
from tests.importers.serverless.spec_files import FOLDER, examples, scenarios

TABLE = [
    Row(
        "`do`, `set`, `switch`, `wait`, `if`, `then`",
        "same",
        "A backward `then` becomes a `while_loop`; `exit` ends its list, or the iteration in a `for`",
    ),
    Row("`input`, `output`, `export`", "same", "`jq.run` for expressions; JSON Schema draft 7"),
    Row("`for`", "same", "A `while_loop` of up to 25,000 iterations, each with the previous output"),
    Row("`fork`", "same", "Outputs an array of the branch outputs"),
    Row("`raise`", "same", "A `fail` step with the error as a JSON message"),
    Row(
        "`try`, `catch`, `retry`",
        "same",
        "`count` is the number of retries; then `catch.do` runs, or the error propagates",
    ),
    Row(
        "`call: http`",
        "different",
        "An `http` step that follows redirects; 30 s timeout unless the task has a `timeout`",
    ),
    Row("Functions, errors, retries, timeouts and authentications in `use`", "same", "Inlined"),
    Row("`basic`, `bearer`, `$secrets` in a request", "different", "Passwords and tokens become secrets"),
    Row(
        "`oauth2`, `oidc`",
        "different",
        "For `client_credentials` and `password`, a step requests the token, which is visible in its result",
    ),
    Row("`call: openapi`", "different", "Each run reads the document and sends JSON"),
    Row("`fork` with `compete`", "different", "All branches finish; the first provides the output"),
    Row("`emit`", "different", "The event is output and logged, but not published"),
    Row(
        "`listen`",
        "different",
        "Each signal is a full CloudEvent; attributes must be equal; `correlate` is ignored",
    ),
    Row("`run: workflow`", "different", "A `sub_workflow` of the live version"),
    Row("`schedule` with `cron`, `every`, or `on` one event", "different", "A file for `schedules set`"),
    Row("`run: container`, `shell`, `script`", "not_carried_over", "No built-in step starts a process"),
    Row(
        "`call: asyncapi`, `grpc`, `mcp`, `a2a`; catalog functions",
        "not_carried_over",
        "No step supports these protocols, and an import fetches nothing",
    ),
    Row(
        "Extensions",
        "not_carried_over",
        "The workflow fails at its start, because an extension can replace any task",
    ),
    Row("`compete` between branches that wait", "not_carried_over", "A branch cannot stop another"),
    Row(
        "`timeout` of a workflow, or of tasks other than `call` and `listen`; `schedule.after`",
        "not_carried_over",
        "Ignored",
    ),
    Row(
        "`$runtime`, `$authorization`, definitions in `$workflow` and `$task`; computed durations",
        "not_carried_over",
        "No equivalent",
    ),
]


def numbers() -> ImportCoverage:
    if not FOLDER.is_dir():
        raise FileNotFoundError(FOLDER)
    files = [each.workflow.encode() for each in scenarios()] + [path.read_bytes() for path in examples()]
    return ImportCoverage(
        engine="serverless",
        title="Serverless Workflow",
        files=f"the {len(scenarios())} scenarios of the specification's conformance kit "
        f"and its {len(examples())} examples",
        imports=[import_source(content, "workflow.yaml") for content in files],
        compared=len(scenarios()),
        compared_with="The expected outputs of the scenarios",
        table=TABLE,
        notes=[
            "The importer reads Serverless Workflow 1.0. It rejects version 0.8, which is a different language. An "
            "imported workflow's input must be an object.",
        ],
        method=[
            "The tests run every scenario of the Serverless Workflow conformance kit, with a local server replacing "
            "Swagger Petstore and httpbin. The specification's examples have no expected outputs, so their results "
            "are not checked.",
        ],
    )
