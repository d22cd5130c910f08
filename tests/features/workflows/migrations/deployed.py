"""A project on a node, whose code the tests of version changes edit and deploy."""

import textwrap

from tests.waiting import eventually

PRELUDE = """\
import asyncio
from decimal import Decimal
from thaiyyal import StepFailed, step_type, workflow

@step_type("charge", effect="write")
def charge(what: str) -> str:
    return what
"""


class Project:
    """Deploys one file with the `deploy` command, and reads what an operator would."""

    def __init__(self, node, client, file):
        self.node, self.client, self.file = node, client, file

    def deploy(self, source, *options):
        self.file.write_text(PRELUDE + textwrap.dedent(source))
        self.cli("deploy", str(self.file), *options)

    def cli(self, *arguments, status=0):
        done = self.node.cli(*arguments)
        assert done.returncode == status, done.stdout + done.stderr
        return done.stdout

    def reason(self, id, code):
        """Wait until `why` gives a reason with this code, and return it."""
        return eventually(
            lambda: [each for each in self.client.why(id)["reasons"] if each["code"] == code], what=code
        )[0]

    def start(self, name, /, until="signal", **inputs):
        id = self.client.start(workflow_id=name, inputs=inputs).id
        self.reason(id, until)
        return id

    def restart(self, id):
        """Send the signal `renew`, and return the successor once it waits for a signal."""
        self.client.signal(id, "renew")
        successor = eventually(lambda: self.client.get(id).restarted_as, what="the restart")
        self.reason(successor, "signal")
        return self.client.get(successor)

    def events(self, id, kind):
        history = self.node.request("GET", f"/v1/executions/{id}/history")["events"]
        return [each | each.get("detail", {}) for each in history if each["type"] == kind]

    def blockers(self, workflow):
        return [each for each in self.client.blockers()["blockers"] if each["workflow"] == workflow]

    def wait_until_asleep(self, *ids):
        coordinator = self.node.parts.voter.coordinator
        coordinator.stores.should_sleep = lambda wait_s: True
        eventually(
            lambda: coordinator.state.executions.awake.keys().isdisjoint(ids), what="the executions to sleep"
        )
