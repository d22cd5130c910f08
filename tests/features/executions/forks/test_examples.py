"""Tests forks from the events of five examples on a real node, with a server that counts requests."""

import os
import re
from collections import Counter

import pytest

from tests.support.samples.planted_faults import FAULTS, definition, drive_to_completion, planted

pytestmark = [pytest.mark.shard("debugging"), pytest.mark.timeout(900)]

EVERY = 1 if os.environ.get("THAIYYAL_SOAK") else 11
_ID = re.compile(r"[0-9a-f]{26}")


@pytest.fixture(scope="module")
def five(tmp_path_factory):
    with planted(tmp_path_factory.mktemp("forks")) as found:
        yield found


def requests_of(workflow, steps):
    """Count the HTTP requests of these steps by method. The child of `report` is an `etl` workflow."""
    made = Counter()
    for step in [step for id in steps for step in definition(workflow)["nodes"] if step["id"] == id]:
        if step["type"] == "http":
            made[step["data"].get("method", "GET")] += 1
        elif step["type"] == "sub_workflow":
            made += requests_of("etl", [each["id"] for each in definition("etl")["nodes"]])
    return made


def without_ids(results):
    """Return the results as text, without the IDs that a server or a new child generates."""
    return re.sub(r"'(id|etag)': [^,}]*", "", _ID.sub("", repr(results)))


@pytest.mark.parametrize("name", FAULTS)
def test_a_fork_ends_like_its_origin_and_sends_the_requests_that_the_dry_run_listed(five, name):
    client, id, workflow = five.client, five.ids[name], FAULTS[name].workflow
    origin, events = client.get(id), five.node.request("GET", f"/v1/executions/{id}/history")["events"]
    for event in events[::-EVERY]:
        seen = len(five.services.calls)
        forecast = five.node.request(
            "POST", f"/v1/executions/{id}/fork", {"at": event["seq"], "dry_run": True}
        )
        fork = drive_to_completion(client, client.fork(id, at=event["seq"], repeat_writes=True).id)

        assert (fork.status, without_ids(fork.final_output)) == (
            "completed",
            without_ids(origin.final_output),
        ), event
        assert fork.node_results.keys() == origin.node_results.keys(), event
        # A 422 is the dead letter failing again.
        calls = [call for call in five.services.calls[seen:] if call.status != 422]
        again = [each["step"] for each in forecast["writes_again"]]
        runs = [each["step"] for each in forecast["runs"] if each["expected"] and each["step"] not in again]
        # Its child has already ended.
        reads = requests_of(workflow, [each for each in runs if each != "sales"])
        assert set(reads) <= {"GET"}, (event, forecast["lines"])
        named = reads + requests_of(workflow, again)
        assert Counter(call.method for call in calls) == named, (event, forecast["lines"])
        assert not [call for call in calls if id in call.key], event
