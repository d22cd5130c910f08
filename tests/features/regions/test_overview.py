"""Tests the region overview from measurements, through the API's JSON and the client, to CLI output. No node runs."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from itertools import permutations
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from msgspec.structs import replace as changed

from cli.doctor.cluster_checks import HealthFacts, examine
from cli.regions import output as lines
from node.api.responses.json_types import render
from node.coordinator.state.auth.target_versions import version_of
from node.features import schema
from node.features.regions.autopilot.resilience_report import ResilienceReport
from node.features.regions.drain_status import RegionDrainView
from node.features.regions.drills.views import DrillView
from node.features.regions.overview.responses import RegionsResponse
from node.features.regions.overview.summary import RegionNode, RegionObservations, build_overview
from node.features.regions.rows import Drill as DrillRow
from node.features.regions.rows import RegionDrain, RegionTables
from node.identity.sites import MAY_BE_CUT_OFF, Site
from tests.transcripts import transcribed
from thaiyyal.api import regions as client_regions
from thaiyyal.api.cluster import Cluster, Member
from thaiyyal.api.regions import RegionCalls, RegionsOverview
from thaiyyal.errors import ApiError, Unreachable

NOW = 1_800_000_000.0
STANDS = [
    *(RegionNode(f"eu{n}", Site("eu-west"), True, n < 2) for n in range(4)),
    *(RegionNode(f"us{n}", Site("us-east"), True, n < 2) for n in range(4)),
    RegionNode("ap0", Site("ap-south", is_witness=True), True, True),
]
SEEN = RegionObservations(
    leader_id="eu0",
    round_trips_s={
        "eu-west": {"us-east": 0.081, "ap-south": 0.152},
        "us-east": {"eu-west": 0.081, "ap-south": 0.201},
        "ap-south": {"eu-west": 0.152, "us-east": 0.201},
    },
    commit_s=0.084,
    tasks_per_s={"eu-west": 1204.2, "us-east": 980.0},
)
WELL = ResilienceReport(
    survives=True, fatal=[], missing=[], home="eu-west", home_reason="", warnings=[], plans=[]
)
WITHOUT_US = changed(WELL, survives=False, fatal=["ap-south", "eu-west"], missing=["start us0 and us1 again"])


def down(*regions: str) -> list[RegionNode]:
    return [each._replace(is_up=each.site.region not in regions) for each in STANDS]


def drill(phase: Any, detail: str = "") -> DrillView:
    row = DrillRow(1, "us-east", 10.0, "ann", NOW, "eu0", (), (), phase=phase, silent_at=NOW)
    fields = {name: getattr(row, name) for name in DrillView.__struct_fields__ if name != "detail"}
    return DrillView(**fields | {"tasks_repeated": 0, "detail": detail})


def answer(
    stands: Sequence[RegionNode] = STANDS,
    seen: RegionObservations = SEEN,
    outlook: ResilienceReport | None = WELL,
    here: str = "eu-west",
) -> Any:
    document = RegionsResponse.of(build_overview(stands, seen, outlook, here=here), seen, "n1", here, 0.0)
    return json.loads(msgspec.json.encode(render(document)))


class ScriptedConnection:
    """A connection that returns or raises the given responses in order, and then repeats the last one."""

    def __init__(self, *answers: Any) -> None:
        self.left = list(answers)

    async def call(self, method: str, path: str) -> Any:
        found = self.left.pop(0) if len(self.left) > 1 else self.left[0]
        if isinstance(found, Exception):
            raise found
        return found


async def view(*given: Any, **named: Any) -> RegionsOverview:
    return await RegionCalls(ScriptedConnection(answer(*given, **named))).view()


async def test_the_table_has_a_row_and_a_column_for_each_region() -> None:
    found = await view()
    assert [*lines.table_lines(found.regions, 80), lines.verdict_line(found), *lines.remarks(found)] == [
        "REGION    NODES  VOTERS  LEADS  TASKS/S  eu-west  us-east  ap-south",
        "eu-west   4      2       yes    1,204    -        81 ms    152 ms",
        "us-east   4      2              980      81 ms    -        201 ms",
        "ap-south  1      1 (witness)    0        152 ms   201 ms   -",
        transcribed("84 ms"),
    ]


@pytest.mark.parametrize(("chars", "heading"), [(8, "ROUND TRIP  "), (32, "ROUND TRIP, MS")])
async def test_seven_regions_fit_80_columns_with_their_whole_names(chars: int, heading: str) -> None:
    names = [str(n).rjust(chars, "r") for n in range(7)]
    stands = [RegionNode(f"{name}{n}", Site(name, n == 1), n != 2, True) for name in names for n in range(3)]
    trips: dict[str, dict[str, float]] = {name: {} for name in names}
    for one, other in permutations(names, 2):
        trips[one][other] = 1.234 if chars == 32 else 0.234
    seen = RegionObservations(stands[0].id, trips, tasks_per_s=dict.fromkeys(names, 123_456.0))
    table = lines.table_lines((await view(stands, seen)).regions, 80)
    assert max(map(len, table)) <= 80
    assert table[1].split() == [names[0], "2/3", "2/3", "(1", "witness)", "yes", "123,456"]
    assert table[9].startswith(heading)
    assert all(name in line and line.count("234") == 6 for name, line in zip(names, table[10:], strict=True))


async def test_nodes_without_a_region_are_listed_only_once_another_node_has_one() -> None:
    alone = [RegionNode("a", Site(), True, True)]
    assert (await view(alone, RegionObservations("a"), None)).regions == ()
    mixed = await view([*alone, RegionNode("b", Site("eu"), True, True)], RegionObservations("a"), None)
    assert [line.split("  ")[0] for line in lines.table_lines(mixed.regions, 80)] == [
        "REGION",
        "eu",
        transcribed(),
    ]
    assert mixed.verdict == transcribed("eu")


async def test_a_cut_off_region_reports_what_it_sees_without_a_survival_verdict() -> None:
    found = await view(down("eu-west", "ap-south"), RegionObservations(), None, here="us-east")
    assert (found.survives_any_loss, found.commit_ms, lines.remarks(found)) == (None, None, [])
    assert found.verdict == (transcribed("us-east", "eu-west", "ap-south"))


async def test_a_drained_region_that_is_stopped_is_not_called_lost() -> None:
    drain = RegionDrainView("us-east", True, NOW, "ann", True)
    found = await view(down("us-east"), changed(SEEN, drains=[drain]), WITHOUT_US)
    assert lines.status_line(found) == transcribed("· us-east")
    assert "\n".join(lines.remarks(found)) == transcribed("us-east")


async def test_a_drill_that_is_ending_shows_no_hint_on_how_to_end_it() -> None:
    found = await view(seen=changed(SEEN, drills=[drill("returning")]))
    assert lines.remarks(found) == [transcribed("us-east")]


# ---- doctor -------------------------------------------------------------------------------------------------------


async def doctor_warnings(
    stands: Sequence[RegionNode] = STANDS,
    seen: RegionObservations = SEEN,
    outlook: ResilienceReport = WELL,
    **status: Any,
) -> dict[str, Any]:
    """The warnings about regions, voters and nodes."""
    members = [
        Member(
            *(each.id, "", "", "voter", "voter" if each.votes else "standby", "up" if each.is_up else "down"),
            *("alive", False, False, "1", 1, 0, None, {}, ""),
            region=each.site.region,
        )
        for each in stands
    ]
    live = sum(bool(each.votes and each.is_up) for each in stands)
    cluster = Cluster("c", seen.leader_id, 1, 5, live, 5, live - 3, 9, 9, 1, 1, 0, 0, 0, 0, 8, "")
    facts = HealthFacts(
        status={"ready": True, **status},
        cluster=cluster,
        members=members,
        now=datetime.fromtimestamp(NOW, UTC),
    )
    findings = examine(replace(facts, regions=await view(stands, seen, outlook)))
    return {each.check: each for each in findings if each.verdict in ("warn", "fail")}


async def test_doctor_finds_nothing_in_three_healthy_regions() -> None:
    assert await doctor_warnings() == {}


async def test_doctor_names_a_lost_region_once_and_says_what_is_missing() -> None:
    found = await doctor_warnings(down("us-east"), SEEN, WITHOUT_US)
    assert found.keys() == {"losses survived", "regions", "lost region"}
    assert found["lost region"].text == transcribed("us-east", "4")
    assert found["regions"].what_to_do == transcribed("us0", "us1")
    stands = [each._replace(is_up=False) if each.id == "eu3" else each for each in down("us-east")]
    assert (await doctor_warnings(stands, SEEN, WITHOUT_US))["nodes"].text == transcribed("eu3")


async def test_doctor_reports_only_the_drill_unless_another_voter_is_down_too() -> None:
    seen = changed(SEEN, drills=[drill("silent")])
    found = await doctor_warnings(down("us-east"), seen, WITHOUT_US)
    assert found.keys() == {"drill"}
    assert found["drill"].what_to_do == transcribed("us-east --end")
    assert {"regions", "lost region"} <= (
        await doctor_warnings(down("us-east", "ap-south"), seen, WITHOUT_US)
    ).keys()


@pytest.mark.parametrize("region", ["us-east", "mars"])
async def test_doctor_names_the_drill_for_which_tasks_wait(region: str) -> None:
    engine = {"waiting_reasons": [{"waiting": 3, "workers_fitting": 0, "region": region}]}
    seen = changed(SEEN, drills=[drill("silent")])
    found = (await doctor_warnings(down("us-east"), seen, WITHOUT_US, engine=engine))["queues"]
    assert found.text == transcribed(region, "us-east")
    assert found.what_to_do == transcribed("us-east --end")


async def test_doctor_without_a_leader_warns_of_a_second_cluster_before_it_names_a_recovery() -> None:
    found = await doctor_warnings(down("us-east", "ap-south"), RegionObservations())
    assert found["leader"].what_to_do.startswith(MAY_BE_CUT_OFF)
    alike = [each._replace(site=Site()) for each in down("us-east", "ap-south")]
    assert (await doctor_warnings(alike, RegionObservations()))["leader"].what_to_do == transcribed()


async def test_doctor_at_a_silent_node_does_not_advise_a_recovery() -> None:
    found = await doctor_warnings(down("eu-west", "ap-south"), RegionObservations(is_silent=True))
    assert found.keys() == {"regions"}
    assert found["regions"].text == transcribed()


@pytest.mark.parametrize(
    ("hours", "waiting", "says"), [(1, 0, None), (13, 0, transcribed()), (1, 3, transcribed(3))]
)
async def test_doctor_warns_of_a_drain_that_is_old_or_holds_steps(
    hours: int, waiting: int, says: Any
) -> None:
    drain = RegionDrainView("us-east", True, NOW - hours * 3600, "ann", True, False, 0, waiting)
    found = await doctor_warnings(seen=changed(SEEN, drains=[drain]))
    assert found["drain"].text == says if says else found == {}


async def test_doctor_warns_of_nodes_without_a_region_and_of_all_that_is_wrong_with_home() -> None:
    assert (await doctor_warnings([*STANDS, RegionNode("x", Site(), True, False)]))[
        "no region"
    ].text == transcribed("x")
    assert (await doctor_warnings(outlook=changed(WELL, warnings=["they disagree"])))[
        "home"
    ].text == "they disagree"
    away = changed(SEEN, leader_id="us0")
    assert (await doctor_warnings(seen=away))["home"].text == transcribed("us-east", "eu-west")
    drain = RegionDrainView("eu-west", True, NOW)
    assert await doctor_warnings(seen=changed(away, drains=[drain])) == {}


# ---- following a drill --------------------------------------------------------------------------------------------


def with_drill(phase: str, detail: str = "", *, leader_id: str | None = "eu0") -> Any:
    return answer(seen=changed(SEEN, leader_id=leader_id, drills=[drill(phase, detail)]))


async def test_a_drill_is_followed_while_the_contacted_node_is_silent(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(client_regions, "_POLL_S", 0.0)
    calls = RegionCalls(
        ScriptedConnection(
            with_drill("preparing"),
            with_drill("silent", "2 s"),
            with_drill("preparing", leader_id=None),
            with_drill("silent", leader_id=None),
            Unreachable("nobody"),
            ApiError(503, {"code": "unavailable"}),
            with_drill("ended", "as before"),
        )
    )
    followed = [(each.phase, each.detail) async for each in calls.follow((await calls.view()).drills[0])]
    assert followed == [("preparing", ""), ("silent", "2 s"), ("ended", "as before")]


async def test_following_ends_when_no_leader_is_heard_long_after_the_drill(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(client_regions, "_POLL_S", 0.0)
    monkeypatch.setattr(client_regions, "_leader_silence_s_max", -11.0)
    calls = RegionCalls(ScriptedConnection(with_drill("silent", leader_id=None)))
    with pytest.raises(Unreachable, check=transcribed()):
        [each async for each in calls.follow((await calls.view()).drills[0])]


def test_a_pending_change_request_is_void_once_its_region_is_drained_or_drilled() -> None:
    state, request = schema().state(), SimpleNamespace(row=("regions", "us-east"), thing="cluster")
    versions = [version_of(state, "default", request)]
    RegionTables(state).put_drained("eu-west", RegionDrain(NOW))
    assert [version_of(state, "default", request)] == versions == [""]
    RegionTables(state).put_drained("us-east", RegionDrain(NOW))
    versions.append(version_of(state, "default", request))
    RegionTables(state).put_drill(DrillRow(1, "us-east", 10.0, "ann", NOW, "eu0", (), ()))
    assert len({*versions, version_of(state, "default", request)}) == 3
