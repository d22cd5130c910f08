"""Generates the tables of the limits reference (docs/reference/limits) from the code.

`python -m tests.unit.docs.limits` rewrites them; test_operations.py checks that they are current. A setting's
description is its docstring or the comment on its line. Constants are described in limit_constants.py.
"""

from __future__ import annotations

import ast
import dataclasses
import inspect
import io
import re
import tokenize
from collections.abc import Iterator, Mapping
from enum import Enum
from pathlib import Path
from typing import Any, Final

import msgspec

from gossip.settings import GossipSettings
from node.api.auth.settings import AccessSettings
from node.api.settings import ApiSettings
from node.cluster.control_settings import ControlSettings
from node.cluster.membership.autopilot import AutopilotSettings
from node.cluster.payloads.service import PayloadSettings
from node.cluster.rpc.engine_server import EngineServerSettings
from node.cluster.rpc.forwarding import ForwardSettings
from node.cluster.workload_identity_settings import NameSettings
from node.coordinator.leader.workers.remote_workers import RemoteSettings
from node.coordinator.settings import FLOW_LIMITS
from node.coordinator.settings import Settings as CoordinatorSettings
from node.coordinator.state.limits import Limits
from node.features.access.tokens.background import AccessServiceSettings
from node.features.executions.step_logs.store import StepLogSettings
from node.features.regions.local_reads.lag_monitor import ReplicaLagSettings
from node.features.regions.local_reads.topology import CutOffSettings
from node.language.steps.base import Settings as LanguageSettings
from node.peers.settings import PeerSettings, TrafficLimits
from node.process.settings import ClusterSettings, NodeSettings
from node.sites import NO_SITE
from node.telemetry.tracing import TraceSettings
from node.worker.agent import AgentSettings
from node.worker.settings import WorkerSettings
from raft.journal import JournalSettings
from raft.settings import Settings as RaftSettings
from tests.unit.docs.limit_constants import CONSTANTS
from thaiyyal.client import RetrySettings

DOCS: Final = Path(__file__).parents[3] / "docs"
PAGES: Final = sorted((DOCS / "reference" / "limits").glob("*.md"))
_REGION: Final = re.compile(r"(<!-- limits: (\w+) -->\n).*?(<!-- end of limits -->)", re.DOTALL)

KNOBS: Final[Mapping[str, str]] = {
    "node.slots": "--slots",
    "coordinator.audit_disk_bytes": "--audit-disk",
    "coordinator.audit_archive": "--audit-archive",
    "coordinator.audit_tsa": "--audit-tsa",
    "node.slots_max": "--slots-max",
    "node.drain_s": "--drain-time",
    "node.stop_timeout_s": "--drain-time",
    "worker.user": "--runner-user",
    "node.master_keys": "--master-key-file",
    "node.encrypt_payloads": "--encrypt-payloads",
    "cluster.host": "--cluster",
    "cluster.port": "--cluster",
    "cluster.advertise": "--advertise",
    "cluster.join": "--join",
    "cluster.token": "--token",
    "cluster.role": "--role",
    "cluster.queues": "--queues",
    "cluster.labels": "--labels",
    "cluster.site": "--region",
    "cluster.voters": "--voters",
    "cluster.certificate_life_s": "--certificate-life",
    "cluster.own_pki": "--tls-cert",
    "cluster.replace_after_s": "--replace-after",
    "cluster.home_after_s": "--home-after",
    "cluster.insecure": "--insecure",
    "api.host": "--api",
    "api.public_urls": "--public-url",
    "api.port": "--api",
    "names.issuer": "--identity-issuer",
    "names.life_s": "--identity-life",
    "names.notice_s": "--identity-notice",
    "names.key_life_s": "--identity-key-life",
    "access.open": "--api-open",
    "access.insecure": "--api-insecure",
    "access.tls": "--api-tls",
    "access.hsts": "--api-hsts",
    "access.tls_cert": "--api-tls-cert",
    "access.tls_key": "--api-tls-key",
    "access.client_ca": "--api-client-ca",
    "access.oidc_issuer": "--oidc-issuer",
    "access.oidc_audience": "--oidc-audience",
    "access.oidc_claim": "--oidc-claim",
    "access.oidc_grants": "--oidc-grant",
    "access.oidc_client_id": "--oidc-client-id",
    "access.oidc_client_secret_file": "--oidc-client-secret-file",
    "worker.wall_read": "--sandbox-read",
    "worker.wall_write": "--sandbox-write",
    "worker.walled_runners_max": "--sandbox-runners-max",
    "worker.load": "--load",
    "worker.resources": "--resources",
    "tracing.endpoint": "--otlp",
    "tracing.sample": "--trace-sample",
    "worker.http_clients": "--http-clients",
    "worker.secret_stores": "--secret-stores",
    "worker.proxies.http": "--http-proxy",
    "worker.proxies.https": "--http-proxy",
    "autopilot.voters": "--voters",
    "autopilot.home_after_s": "--home-after",
    "autopilot.replace_after_s": "--replace-after",
    "state.dead_letters.keep_s": "--limit",
    "state.dead_letters.count_max": "--limit",
    "state.payloads.bytes_max": "--limit",
    "state.payloads.count_max": "--limit",
    "state.worker_lease_s": "--limit",
    "state.write_grace_s": "--limit",
    **{
        f"coordinator.{name}": "--limit"
        for name in FLOW_LIMITS
        if not name.startswith(("dead_letters_", "payloads_", "worker_lease_", "write_grace_"))
    },
}
"""Maps `table.setting` to the option of `start` that sets it. Other settings have no option."""

CLASSES: Final[Mapping[str, type]] = {
    "node": NodeSettings,
    "cluster": ClusterSettings,
    "api": ApiSettings,
    "access": AccessSettings,
    "names": NameSettings,
    "access_tokens": AccessServiceSettings,
    "coordinator": CoordinatorSettings,
    "state": Limits,
    "payloads": PayloadSettings,
    "step_logs": StepLogSettings,
    "tracing": TraceSettings,
    "worker": WorkerSettings,
    "leases_leader": RemoteSettings,
    "leases_worker": AgentSettings,
    "autopilot": AutopilotSettings,
    "control": ControlSettings,
    "forward": ForwardSettings,
    "forward_leader": EngineServerSettings,
    "near_reads": ReplicaLagSettings,
    "cut_off": CutOffSettings,
    "raft": RaftSettings,
    "journal": JournalSettings,
    "links": PeerSettings,
    "gossip": GossipSettings,
    "client": RetrySettings,
}


def settings() -> dict[str, set[str]]:
    """Return the formatted defaults of each setting name. A name can appear in several tables."""
    found: dict[str, set[str]] = {}
    for table in CLASSES:
        for name, default, _ in rows(table):
            found.setdefault(name.rpartition(".")[2], set()).add(default)
    for constants in CONSTANTS.values():
        for name, value, _ in constants:
            found.setdefault(name, set()).add(written(name, value))
    return found


def rows(table: str) -> Iterator[tuple[str, str, str]]:
    """Yield the name, default and description of each setting in a table.

    Nested settings have dotted names, such as `links.raft.frame_bytes_max`.
    """
    defaults = CLASSES[table](data_dir=Path()) if table == "node" else CLASSES[table]()
    yield from _rows_of(CoordinatorSettings().limits if table == "state" else defaults, "")


def _rows_of(settings: Any, prefix: str) -> Iterator[tuple[str, str, str]]:
    meanings = _meanings(type(settings))
    for name, default in _defaults(settings):
        if default is None or isinstance(default, bool | int | float | str | tuple | dict | Enum):
            yield prefix + name, written(name, default), meanings.get(name, "")
        elif type(default) not in CLASSES.values() and type(default) is not LanguageSettings:
            yield from _rows_of(default, f"{prefix}{name}.")


def grouped(cls: type) -> set[type]:
    """Return `cls` and its nested settings classes that have no table of their own."""
    found = {cls}
    if cls is not NodeSettings:
        for _, default in _defaults(cls()):
            if isinstance(default, msgspec.Struct) and type(default) not in CLASSES.values():
                found |= grouped(type(default)) if type(default) is not TrafficLimits else {TrafficLimits}
    return found


def _defaults(settings: Any) -> Iterator[tuple[str, Any]]:
    if isinstance(settings, msgspec.Struct):
        names = [info.name for info in msgspec.structs.fields(settings)]
    else:
        names = [
            item.name for item in dataclasses.fields(settings) if item.name not in ("data_dir", "command")
        ]
    for name in names:
        yield name, "one per CPU" if name == "slots" else getattr(settings, name)


def _meanings(cls: type) -> dict[str, str]:
    """Return each field's description, from the docstring below it or the comment on its line."""
    lines = inspect.getsource(cls)
    comments = {
        token.start[0]: token.string.lstrip("# ")
        for token in tokenize.generate_tokens(io.StringIO(lines).readline)
        if token.type == tokenize.COMMENT
    }
    (tree,) = ast.parse(lines).body
    assert isinstance(tree, ast.ClassDef)
    found: dict[str, str] = {}
    for here, below in zip(tree.body, [*tree.body[1:], None], strict=True):
        if not isinstance(here, ast.AnnAssign) or not isinstance(here.target, ast.Name):
            continue
        span = range(here.lineno, (here.end_lineno or here.lineno) + 1)
        text = next((comments[line] for line in span if line in comments), "")
        if (
            isinstance(below, ast.Expr)
            and isinstance(below.value, ast.Constant)
            and isinstance(below.value.value, str)
        ):
            text = below.value.value
        found[here.target.id] = " ".join(text.split()).rstrip(".")
    return found


def written(name: str, value: Any) -> str:
    """Format a default for readers, for example `32 MiB`, `5 min` or `200,000`."""
    if value is None or value in ((), "", {}, NO_SITE):
        return "none"
    if isinstance(value, bool):
        return "on" if value else "off"
    if isinstance(value, int | float):
        if "bytes_per_s" in name:
            return written("bytes", value) + " per s"
        if "bytes" in name.lower():
            units = ((1 << 30, "GiB"), (10**9, "GB"), (1 << 20, "MiB"), (1 << 10, "KiB"))
            return _in_units(value, units, "bytes")
        if name.lower().endswith(("_s", "_s_max", "_s_min")) and "per_s" not in name.lower():
            return _in_units(value, ((86_400, "d"), (3_600, "h"), (60, "min")), "s")
        return f"{int(value):,}" if value == int(value) and name != "port" else f"{value:g}"
    return str(value)


def _in_units(value: float, units: tuple[tuple[int, str], ...], least: str) -> str:
    for size, unit in units:
        if value >= size and value % size == 0:
            return f"{value / size:,.0f} {unit}"
    return f"{value:,.0f} {least}" if value == int(value) else f"{value:g} {least}"


def table(name: str) -> str:
    """Return the Markdown table of a settings class or a group of constants."""
    if name in CONSTANTS:
        lines = ["| Constant | Value | Description |", "| --- | --- | --- |"]
        lines += [
            f"| `{label}` | {written(label, value)} | {about} |" for label, value, about in CONSTANTS[name]
        ]
        return "\n".join(lines) + "\n"
    listed = list(rows(name))
    knobs = [KNOBS.get(f"{name}.{setting}", "") for setting, _, _ in listed]
    with_knobs = any(knobs)
    lines = [f"| Setting | Default |{' Option |' if with_knobs else ''} Description |"]
    lines.append("| --- | --- | --- | --- |" if with_knobs else "| --- | --- | --- |")
    for (setting, default, meaning), knob in zip(listed, knobs, strict=True):
        option = f" {f'`{knob}`' if knob else '–'} |" if with_knobs else ""
        lines.append(f"| `{setting}` | {default} |{option} {meaning.replace('|', '/')} |")
    return "\n".join(lines) + "\n"


def renewed(text: str) -> str:
    """Return the text of a page with its tables regenerated."""
    return _REGION.sub(lambda region: region[1] + table(region[2]) + region[3], text)


if __name__ == "__main__":
    for page in PAGES:
        page.write_text(renewed(page.read_text()))
