"""Tests for the resources that a node detects and offers, and for cgroups that it cannot use to enforce limits."""

from __future__ import annotations

import math
import os
from pathlib import Path

import pytest

from node.language.messages import ResourceSize
from node.language.policies.resources import GIB, MIB
from node.worker.resource_limits import cgroups
from node.worker.resource_limits.cgroups import CgroupManager, CgroupsUnavailable
from node.worker.resource_limits.limiter import size_offered
from node.worker.resource_limits.machine import available_memory_bytes, cpu_quota
from tests.transcripts import transcribed

MACHINE = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


def process_in(folder: Path, groups: str, mounts: dict[str, str], files: dict[str, str]) -> Path:
    """Create a fake /proc/self. `mounts` maps a folder name to "ROOT TYPE OPTIONS"."""
    lines = []
    for name, words in mounts.items():
        root, kind, options = words.split()
        at = str(folder / name).replace(" ", "\\040")
        lines.append(f"30 24 0:26 {root} {at} rw shared:4 - {kind} cgroup {options}")
    for name, text in {"self/cgroup": groups, "self/mountinfo": "\n".join(lines), **files}.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(f"{text}\n")
    return folder / "self"


@pytest.mark.parametrize(
    ("path", "quota", "memory"),
    [
        ("/a.slice/node.service", 1.5, 300 * MIB),
        ("/a.slice/node.service/thaiyyal-nodes", 1.5, 300 * MIB),
        ("/a.slice/other.service", 4.0, 512 * MIB),
        ("/a.slice/odd.service", 4.0, 512 * MIB),
        ("/", math.inf, MACHINE),
        ("/../gone", math.inf, MACHINE),
    ],
)
def test_limits_of_a_service_and_its_parent_cgroups_apply(tmp_path, path, quota, memory):
    files = {
        "all groups/a.slice/cpu.max": "400000 100000",
        "all groups/a.slice/memory.max": str(512 * MIB),
        "all groups/a.slice/node.service/cpu.max": "150000 100000",
        "all groups/a.slice/node.service/memory.max": str(GIB),
        "all groups/a.slice/node.service/memory.high": str(300 * MIB),
        "all groups/a.slice/other.service/cpu.max": "max 100000",
        "all groups/a.slice/other.service/memory.max": "max",
        "all groups/a.slice/odd.service/cpu.max": "0.5 of 100000",
    }
    process = process_in(tmp_path, f"0::{path}", {"all groups": "/ cgroup2 rw"}, files)
    assert (cpu_quota(process), available_memory_bytes(process)) == (quota, memory)


def test_a_cgroup_v1_container_sees_its_own_group_as_root_and_the_inherited_limit(tmp_path):
    process = process_in(
        tmp_path,
        "4:memory:/docker/abc\n2:cpu,cpuacct:/docker/abc\n1:cpuset:/\n0::/",
        {"memory": "/docker/abc cgroup rw,memory", "cpu": "/docker/abc cgroup rw,cpu,cpuacct"},
        {
            "memory/memory.limit_in_bytes": "9223372036854771712",
            "memory/memory.stat": f"rss 1\nhierarchical_memory_limit {256 * MIB}",
            "cpu/cpu.cfs_quota_us": "50000",
            "cpu/cpu.cfs_period_us": "100000",
        },
    )
    assert (cpu_quota(process), available_memory_bytes(process)) == (0.5, 256 * MIB)
    with pytest.raises(CgroupsUnavailable, check=transcribed()):
        CgroupManager(process)


def test_without_cgroups_the_machine_is_the_limit(tmp_path):
    assert (cpu_quota(tmp_path), available_memory_bytes(tmp_path)) == (math.inf, MACHINE)
    with pytest.raises(CgroupsUnavailable, check=transcribed()):
        CgroupManager(tmp_path)


@pytest.mark.parametrize(
    ("path", "files"),
    [
        ("/", {}),
        ("/session", {"cgroup.type": "domain", "cgroup.procs": f"1\n{os.getpid()}"}),
        ("/", {"cgroup.type": "domain", "cgroup.controllers": "memory pids"}),
        pytest.param(
            "/user.service/app.slice/node.service",
            {"cgroup.type": "domain", "cgroup.procs": str(os.getpid())},
            id="alone in a unit of the user's own systemd",
        ),
        pytest.param(
            "/",
            {"cgroup.type": "domain", "cgroup.procs": "1\n7\n9", "../7/stat": "7 (sh) S 0"},
            id="in a terminal that was opened in a container",
        ),
    ],
)
def test_a_group_that_is_writable_but_of_no_use_or_not_its_own_is_left_alone(
    tmp_path, monkeypatch, path, files
):
    monkeypatch.setattr(cgroups, "_SYSTEMD", tmp_path)
    files = {
        "cgroup.procs": "",
        "cgroup.subtree_control": "",
        "cgroup.controllers": "cpu memory pids",
        **files,
    }
    placed = {f"groups{path}/{name}": text for name, text in files.items()}
    parents = {"self/stat": "9 (a) b) R 7", "7/stat": "7 (sh) S 1"}
    process = process_in(tmp_path, f"0::{path}", {"groups": "/ cgroup2 rw"}, parents | placed)
    before = set(tmp_path.rglob("*"))
    with pytest.raises(CgroupsUnavailable, check=transcribed()):
        CgroupManager(process)
    assert set(tmp_path.rglob("*")) == before


@pytest.mark.parametrize(
    ("memory", "slots", "offered_mib"), [(8 * GIB, 2, 7398), (8 * GIB, 1024, 5478), (256 * MIB, 1, 0)]
)
def test_a_node_reserves_memory_but_no_cpu_for_itself(memory, slots, offered_mib):
    assert size_offered({}, millicpu=2000, memory=memory, slots=slots) == ResourceSize(
        2000, offered_mib * MIB
    )


def test_configured_resources_are_offered_unchanged():
    stated = {"tpu": 2, "memory": 8 * GIB, "gpu": 1, "cpu": 500}
    assert size_offered(stated, millicpu=2000, memory=GIB, slots=1) == ResourceSize(
        500, 8 * GIB, (("gpu", 1), ("tpu", 2))
    )
