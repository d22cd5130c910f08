"""What comes along from Serverless Workflow."""

from __future__ import annotations

from tests.importing.numbers import Numbers, Row
from tests.importing.serverless_files import FOLDER, examples, scenarios
from workflow.importing.reading import read

TABLE = (
    Row(
        "`do`, `set`, `switch`, `wait`, `if`, `then`",
        "same",
        "A `then` that jumps back makes a `while_loop`. `exit` ends its list, so in a `for` the round.",
    ),
    Row(
        "`input`, `output`, `export`", "same", "Expressions run in `jq.run`; schemas are checked by draft 7."
    ),
    Row(
        "`for`",
        "same",
        "A `while_loop` of up to 25,000 rounds, since each gets the output of the one before.",
    ),
    Row("`fork`", "same", "The output is the array of those of its branches."),
    Row("`raise`", "same", "A `fail` step, whose message is the error as JSON."),
    Row(
        "`try`, `catch`, `retry`",
        "same",
        "`count` counts the retries. After the last, `catch.do` runs; without one the error goes on.",
    ),
    Row("`call: http`", "same", "An `http` step, which waits for 30 s unless the task has a `timeout`."),
    Row(
        "functions, errors, retries, timeouts and authentications of `use`",
        "same",
        "Written out where they are used.",
    ),
    Row(
        "`basic`, `bearer`, `$secrets` in a request",
        "different",
        "A password or token is a secret to be set.",
    ),
    Row(
        "`oauth2`, `oidc`",
        "different",
        "For `client_credentials` and `password` a step asks for the token, which its result shows.",
    ),
    Row("`call: openapi`", "different", "Each run reads the document, and sends JSON."),
    Row(
        "`fork` with `compete`",
        "different",
        "All branches run to their end, and the first to end gives the output.",
    ),
    Row("`emit`", "different", "The event is the output and a line of the log; nothing publishes it."),
    Row(
        "`listen`",
        "different",
        "Events come as signals, each a whole CloudEvent. Attributes have to be equal; `correlate` is not checked.",
    ),
    Row("`run: workflow`", "different", "A `sub_workflow` of the live version."),
    Row("`schedule` with `cron`, `every`, or `on` one event", "different", "A file for `schedules put`."),
    Row("`run: container`, `shell`, `script`", "not_carried_over", "No built-in step starts a process."),
    Row(
        "`call: asyncapi`, `grpc`, `mcp`, `a2a`; functions of catalogs",
        "not_carried_over",
        "No step speaks these, and an import fetches nothing.",
    ),
    Row(
        "extensions",
        "not_carried_over",
        "One may stand in the place of any task, so the workflow fails at its start.",
    ),
    Row("`compete` among branches that wait", "not_carried_over", "No branch can stop another."),
    Row(
        "`timeout` of a workflow, and of tasks but `call` and `listen`; `schedule.after`",
        "not_carried_over",
        "The workflow runs without them.",
    ),
    Row(
        "`$runtime`, `$authorization`, definitions in `$workflow` and `$task`; computed durations",
        "not_carried_over",
        "They have no counterpart.",
    ),
)


def numbers() -> Numbers:
    if not FOLDER.is_dir():
        raise FileNotFoundError(FOLDER)
    files = [each.workflow.encode() for each in scenarios()] + [path.read_bytes() for path in examples()]
    return Numbers(
        engine="serverless",
        title="Serverless Workflow",
        files=f"the {len(scenarios())} scenarios of the specification's conformance kit "
        f"and its {len(examples())} examples",
        imports=[read(content, "workflow.yaml") for content in files],
        compared=len(scenarios()),
        compared_with="the outputs that the scenarios state",
        table=TABLE,
        notes=(
            "Version 1.0 is read; 0.8 is another language, and is refused. The input of a workflow is an object.",
            "No scenario is left out. Those that call the Swagger Petstore or httpbin call a server of the test in "
            "their place, so what those services answer is not compared. The examples state no outputs.",
        ),
    )
