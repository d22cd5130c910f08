"""Declares, parses and cross-checks the options of `start`, which are the settings of a node."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, Final

import click

from cli.common import exits
from cli.common.options import proxies_of
from cli.server.api_options import access_settings, api_options
from cli.server.audit_options import audit_options
from cli.server.cluster_options import cluster_options, membership
from cli.server.identity_options import identity_options, workload_identity_settings
from cli.server.region_options import site_options, site_settings
from cli.server.sandbox_options import sandbox_options
from cli.server.settings import ConfiguredCommand, config_option, precedence
from cli.ui.hints import program_name
from node.language.request_times import duration_s
from node.system.addresses import parse_address
from node.system.interpreter import single_file

if TYPE_CHECKING:
    from node.process.settings import NodeSettings

DRAIN_S_MAX: Final = 86_400.0


def _host_and_port(context: click.Context, parameter: click.Parameter, value: str) -> tuple[str, int]:
    try:
        return parse_address(value)
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from None


def _public_urls(
    context: click.Context, parameter: click.Parameter, values: tuple[str, ...]
) -> tuple[str, ...]:
    from node.api.auth.origins import normalize_origin

    try:
        return tuple(normalize_origin(value) for value in values)
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from None


def _http_url(context: click.Context, parameter: click.Parameter, value: str) -> str:
    if value and not value.startswith(("http://", "https://")):
        raise click.BadParameter(f"{value!r} is not an http:// or https:// URL", context, parameter)
    return value


def _drain_time(context: click.Context, parameter: click.Parameter, value: str) -> float:
    try:
        seconds = duration_s(value)
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from None
    if seconds > DRAIN_S_MAX:
        raise click.BadParameter(f"{value!r} is longer than the maximum of one day", context, parameter)
    return seconds


def _slots(context: click.Context, parameter: click.Parameter, value: str) -> int | None:
    if value == "auto":
        return None
    if not value.isdigit() or not 1 <= int(value) <= 1024:
        raise click.BadParameter(f"{value!r} is not a number from 1 to 1024, or `auto`", context, parameter)
    return int(value)


def _resolve_slots(slots: int | None, least: int | None, most: int | None) -> tuple[int | None, int]:
    """Return the initial and the maximum number of slots. A maximum of 0 means that the number is fixed."""
    if least is None and most is None:
        return slots, 0
    context = click.get_current_context()
    fixed = precedence(context, "slots")
    bounds = min(precedence(context, name) for name in ("slots_min", "slots_max"))
    if fixed < bounds:
        return slots, 0
    if fixed == bounds:
        raise click.UsageError(
            "use either --slots for a fixed number of runners, or --slots-min and --slots-max"
        )
    if most is None:
        raise click.UsageError("--slots-min needs --slots-max, the maximum number of runners")
    least = least or 1
    if least > most:
        raise click.UsageError(f"--slots-min {least} is greater than --slots-max {most}")
    return least, most


def _resources(context: click.Context, parameter: click.Parameter, values: tuple[str, ...]) -> dict[str, int]:
    try:
        return read_resources(values)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


def read_resources(values: tuple[str, ...]) -> dict[str, int]:
    """Parse option values such as `gpu=1,memory=12GiB`. Raises `ValueError` if one is invalid."""
    from node.language.policies import resources

    parsers = {resources.CPU: resources.parse_cpu, resources.MEMORY: resources.parse_memory}
    stated: dict[str, int] = {}
    for pair in filter(None, (each.strip() for value in values for each in value.split(","))):
        name, equals, amount = (part.strip() for part in pair.partition("="))
        if not equals:
            raise ValueError(f"{pair!r} is not NAME=AMOUNT, for example gpu=1 or memory=12GiB")
        if name in stated:
            raise ValueError(f"{name} is given twice")
        try:
            stated[name] = parsers[name](amount) if name in parsers else resources.parse_count(name, amount)
        except resources.SizeInvalid as error:
            raise ValueError(f"{pair!r}: {name} {error}") from None
    if len(stated.keys() - parsers.keys()) > resources.names_max:
        raise ValueError(f"a node can have at most {resources.names_max} custom resources")
    return stated


def _language_settings(
    context: click.Context, parameter: click.Parameter, values: tuple[str, ...]
) -> dict[str, Any]:
    """Parse `--setting` values such as `max_variables=50`. Each value is JSON if it is valid, and otherwise text."""
    from node.language.steps.base import Settings

    config: dict[str, Any] = {}
    for value in values:
        name, equals, text = value.partition("=")
        if not equals:
            raise click.BadParameter(
                f"{value!r} is not NAME=VALUE, for example max_variables=50", context, parameter
            )
        try:
            config[name] = json.loads(text)
        except ValueError:
            config[name] = text
        try:
            Settings.from_config({name: config[name]})
        except (ValueError, TypeError) as error:
            raise click.BadParameter(f"{value!r}: {error}", context, parameter) from None
    return config


def _named_clients(path: Path | None) -> Any:
    """Read the `--http-clients` file. Raises `click.BadParameter` with a location, but never with a value."""
    from node.worker.http_steps.clients_file import HttpClientsFileInvalid, read_named_clients

    if path is None:
        return {}
    try:
        return read_named_clients(path, os.environ)
    except HttpClientsFileInvalid as error:
        raise click.BadParameter(f"{path}: {error}", param_hint="--http-clients") from None


def _secret_stores(path: Path | None) -> Any:
    """Read the `--secret-stores` file. Raises `click.BadParameter` with a location, but never with a value."""
    from node.worker.broker.secret_stores import SecretStoresInvalid, read_stores

    try:
        return {} if path is None else read_stores(path, os.environ)
    except SecretStoresInvalid as error:
        raise click.BadParameter(f"{path}: {error}", param_hint="--secret-stores") from None


def _runner_user(context: click.Context, option: click.Parameter, name: str | None) -> Any:
    from node.worker.supervision.runner_user import (
        RunnerUserInvalid,
        find_runner_user,
        first_inaccessible_folder,
    )

    if name is None:
        return None
    try:
        user = find_runner_user(name)
    except RunnerUserInvalid as error:
        raise click.BadParameter(str(error)) from None
    folders = {"THAIYYAL_CACHE": sys.base_prefix, "THAIYYAL_PACKAGES": sys.prefix} if single_file() else {}
    for variable, folder in folders.items():
        if closed := first_inaccessible_folder(user, Path(folder)):
            raise click.BadParameter(
                f"runners import from {folder}, but {name} cannot access {closed}. Set {variable} to a folder that "
                f"{name} can read, or run `{program_name()} self install /opt/thaiyyal` and start the node from there"
            )
    return user


def _master_keys(file: Path | None, command: str | None, *, needed: bool) -> Any:
    """Load the master keys. Raises `exits.Stop`, whose message never includes a key."""
    from node.identity.master_keys import KEY_ADVICE, VARIABLE, MasterKeyInvalid, read_master_keys

    try:
        keys = read_master_keys(file=file, command=command, environment=os.environ)
    except MasterKeyInvalid as error:
        raise exits.Stop(str(error), exits.USAGE) from None
    os.environ.pop(VARIABLE, None)  # Child processes must not inherit it.
    if keys is None and needed:
        raise exits.Stop(
            f"--encrypt-payloads needs a master key. {KEY_ADVICE}",
            exits.USAGE,
        )
    return keys


def _flow_limits(context: click.Context, option: click.Parameter, values: tuple[str, ...]) -> dict[str, str]:
    from node.coordinator.settings import Settings, with_limits

    limits: dict[str, str] = {}
    for text in values:
        name, equals, value = text.partition("=")
        if not equals:
            raise click.BadParameter(f"{text!r} is not NAME=VALUE")
        limits[name.strip()] = value.strip()
    try:
        with_limits(Settings(), limits)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None
    return limits


class StartOptionsCommand(ConfiguredCommand):
    """The command class of `start`, which defines the help sections for its many options."""

    sections: ClassVar[Mapping[str, str]] = {
        "config": "Node",
        "api_open": "API authentication and TLS",
        "identity_issuer": "Workload identity",
        "audit_archive": "Audit log",
        "cluster": "Cluster",
        "certificate_life": "TLS between nodes",
        "region": "Regions",
        "slots": "Steps",
        "encrypt_payloads": "Encryption and isolation",
        "otlp": "Tracing and logging",
    }


@click.command("start", cls=StartOptionsCommand)
@config_option
@click.option(
    "--data-dir",
    type=click.Path(file_okay=False, path_type=Path),
    default=Path("thaiyyal-data"),
    show_default=True,
    help="Directory for all of the node's data. Each node needs its own.",
)
@click.option(
    "--api",
    metavar="HOST:PORT",
    default="127.0.0.1:7410",
    show_default=True,
    callback=_host_and_port,
    help="Address of the HTTP API and the web console. Port 0 picks a free port.",
)
@click.option(
    "--public-url",
    "public_urls",
    metavar="URL",
    multiple=True,
    callback=_public_urls,
    help="URL at which browsers reach the cluster through a reverse proxy, such as "
    "https://flows.example.org. Pages from this origin may make changes "
    "(docs/operations/reverse-proxy.md).",
)
@click.option(
    "--drain-time",
    metavar="TIME",
    default="5s",
    show_default=True,
    callback=_drain_time,
    help="Time that running tasks get to finish when the node stops. Unfinished tasks are then reported as "
    "lost. The shutdown takes at most 15 s longer than this.",
)
@api_options
@identity_options
@audit_options
@cluster_options
@site_options
@click.option(
    "--slots",
    metavar="N|auto",
    default="auto",
    show_default=True,
    callback=_slots,
    help="Number of runners, the processes that run steps. `auto` starts one for each available CPU.",
)
@click.option(
    "--slots-min",
    metavar="N",
    type=click.IntRange(1, 1024),
    help="Minimum number of runners, with --slots-max.  [default: 1]",
)
@click.option(
    "--slots-max",
    metavar="N",
    type=click.IntRange(1, 1024),
    help="Scale the number of runners with the load, up to this maximum. Use it instead of --slots.",
)
@click.option(
    "--resources",
    metavar="NAME=AMOUNT,…",
    multiple=True,
    callback=_resources,
    help="Resources that steps can reserve on this node, such as gpu=1. Values such as cpu=8 and "
    "memory=24GiB override the detected amounts (docs/operations/resource-limits.md).",
)
@click.option(
    "--load",
    "modules",
    metavar="MODULE",
    multiple=True,
    help="Python module that defines custom step types. Can be repeated.",
)
@click.option(
    "--allow-http/--no-allow-http",
    default=False,
    help="Allow `http` steps to send HTTP and HTTPS requests. Without this option, they all fail.",
)
@click.option(
    "--allow-localhost/--no-allow-localhost",
    default=False,
    help="Allow `http` steps and sandboxed steps to connect to localhost and other loopback addresses.",
)
@click.option(
    "--allow-private/--no-allow-private",
    default=False,
    help="Allow `http` steps and sandboxed steps to connect to private addresses, such as 10.0.0.0/8.",
)
@click.option(
    "--setting",
    "language",
    metavar="NAME=VALUE",
    multiple=True,
    callback=_language_settings,
    help="Change a limit of the workflow language, such as max_execution_time=10m or max_variables=5000 "
    "(listed in docs/reference/configuration.md).",
)
@click.option(
    "--limit",
    "flow_limits",
    metavar="NAME=VALUE",
    multiple=True,
    callback=_flow_limits,
    help="Change a capacity limit or a retention period, such as history_keep_s=7776000 "
    "(docs/reference/limits/README.md).",
)
@click.option(
    "--http-clients",
    metavar="FILE",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="File that defines connections for `http` steps: base URLs, headers, and secrets from environment "
    "variables (docs/reference/language/http-requests.md).",
)
@click.option(
    "--secret-stores",
    metavar="FILE",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="File that defines external stores for linked secrets: Vault, folders or programs "
    "(docs/security/secrets.md).",
)
@click.option(
    "--http-proxy",
    metavar="URL",
    help="Proxy for the requests of `http` steps, such as http://proxy.example.com:3128. The value "
    "`environment` uses HTTP_PROXY and HTTPS_PROXY. Hosts in NO_PROXY bypass the proxy.",
)
@click.option(
    "--encrypt-payloads",
    is_flag=True,
    help="Encrypt inputs, results, signals and error messages in the Raft log, the stores and backups "
    "(docs/security/encryption-at-rest.md). Needs a master key.",
)
@click.option(
    "--master-key-file",
    metavar="FILE",
    type=click.Path(dir_okay=False, path_type=Path),
    help="File with the master keys that encrypt secrets and payloads. Use the same keys on every node. "
    "`thaiyyal-node cluster encryption create-key` creates one. You can also put the keys in "
    "THAIYYAL_MASTER_KEY.",
)
@click.option(
    "--master-key-command",
    metavar="COMMAND",
    help="Command that prints the master keys, for example from a key management service. It runs once, "
    "without a shell.",
)
@click.option(
    "--runner-user",
    metavar="NAME",
    callback=_runner_user,
    help="Run steps as this operating system user, who cannot read the node's keys and data. The node must "
    "be started as root.",
)
@sandbox_options
@click.option(
    "--otlp",
    metavar="URL",
    default="",
    callback=_http_url,
    help="Send traces to this OpenTelemetry collector, such as http://HOST:4318 (needs thaiyyal-node[otel]).",
)
@click.option(
    "--trace-sample",
    metavar="SHARE",
    type=click.FloatRange(0, 1),
    default=0.1,
    show_default=True,
    help="Fraction of executions to trace, with --otlp. If a start request has a traceparent header, that "
    "header decides instead.",
)
@click.option(
    "--log-format",
    type=click.Choice(["plain", "json"]),
    default="plain",
    show_default=True,
    help="Format of the log on standard error: readable text, or one JSON object per line.",
)
@click.option(
    "--log-level",
    type=click.Choice(["debug", "info", "warning", "error"]),
    default="info",
    show_default=True,
    help="Lowest severity to log.",
)
def start_settings(**options: Any) -> None:
    """Parse and validate the options of `start`, without starting a node."""


def node_settings(
    *,
    data_dir: Path,
    api: tuple[str, int],
    public_urls: tuple[str, ...],
    drain_time: float,
    slots: int | None,
    slots_min: int | None,
    slots_max: int | None,
    resources: dict[str, int],
    modules: tuple[str, ...],
    allow_http: bool,
    allow_localhost: bool,
    allow_private: bool,
    language: dict[str, Any],
    flow_limits: dict[str, str],
    http_clients: Path | None,
    secret_stores: Path | None,
    http_proxy: str | None,
    encrypt_payloads: bool,
    master_key_file: Path | None,
    master_key_command: str | None,
    runner_user: Any,
    otlp: str,
    trace_sample: float,
    wall_read: tuple[str, ...],
    wall_write: tuple[str, ...],
    walled_runners_max: int | None,
    audit_archive: str,
    audit_tsa: str,
    audit_disk: int,
    **others: Any,
) -> NodeSettings:
    """Validate the options of `start` together and build the node's settings. Raises `click.UsageError`."""
    from node.process.settings import NodeSettings

    slots, slots_max = _resolve_slots(slots, slots_min, slots_max)
    access = access_settings(api[0], others)
    names = workload_identity_settings(others)
    site = site_settings(data_dir, others)
    cluster_membership = membership(data_dir=data_dir, site=site, **others)
    return NodeSettings.from_options(
        data_dir=data_dir,
        drain_s=drain_time,
        api_host=api[0],
        api_port=api[1],
        public_urls=public_urls,
        slots=slots,
        slots_max=slots_max,
        resources=resources,
        load=modules,
        allow_http=allow_http,
        allow_localhost=allow_localhost,
        allow_private=allow_private,
        language=language,
        http_clients=_named_clients(http_clients),
        secret_stores=_secret_stores(secret_stores),
        proxies=proxies_of(http_proxy),
        cluster_host=cluster_membership.host,
        cluster_port=cluster_membership.port,
        advertise=cluster_membership.advertise,
        join=cluster_membership.join,
        token=cluster_membership.token,
        role=cluster_membership.role,
        queues=cluster_membership.queues,
        labels=cluster_membership.labels,
        site=site,
        voters=cluster_membership.voters,
        replace_after_s=cluster_membership.replace_after_s,
        home_after_s=cluster_membership.home_after_s,
        insecure=cluster_membership.insecure,
        certificate_life_s=cluster_membership.certificate_life_s,
        own_pki=cluster_membership.own_pki,
        flow_limits=flow_limits,
        master_keys=_master_keys(
            master_key_file, master_key_command, needed=encrypt_payloads and not site.is_witness
        ),
        encrypt_payloads=encrypt_payloads,
        access=access,
        names=names,
        runner_user=runner_user,
        otlp=otlp,
        trace_sample=trace_sample,
        audit_archive=audit_archive,
        audit_tsa=audit_tsa,
        audit_disk=audit_disk,
    )
