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
from node.addresses import parse_address
from node.interpreter import single_file
from node.request_times import duration_s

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
        raise click.BadParameter(f"{value!r} is no http:// or https:// address", context, parameter)
    return value


def _drain_time(context: click.Context, parameter: click.Parameter, value: str) -> float:
    try:
        seconds = duration_s(value)
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from None
    if seconds > DRAIN_S_MAX:
        raise click.BadParameter(f"{value!r} is more than a day", context, parameter)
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
        raise click.UsageError("--slots is a fixed number: give it, or --slots-min and --slots-max")
    if most is None:
        raise click.UsageError("--slots-min goes with --slots-max: how far may the runners grow?")
    least = least or 1
    if least > most:
        raise click.UsageError(f"--slots-min {least} is more than --slots-max {most}")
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
        raise ValueError(f"a node has at most {resources.names_max} countable things")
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
                f"{name} cannot enter {closed}, and runners import from {folder}: let {variable} name a folder that "
                f"{name} can read, or run `{program_name()} install /opt/thaiyyal` and start the node from there"
            )
    return user


def _master_keys(file: Path | None, command: str | None, *, needed: bool) -> Any:
    """Load the master keys. Raises `exits.Stop`, whose message never includes a key."""
    from node.identity.master_keys import VARIABLE, MasterKeyInvalid, read_master_keys

    try:
        keys = read_master_keys(file=file, command=command, environment=os.environ)
    except MasterKeyInvalid as error:
        raise exits.Stop(str(error), exits.USAGE) from None
    os.environ.pop(VARIABLE, None)  # Child processes must not inherit it.
    if keys is None and needed:
        raise exits.Stop(
            "--encrypt-payloads needs a master key: make one with `thaiyyal-node cluster encryption create-key > master.key`, "
            "keep a copy in a safe place, and give it to every node with --master-key-file master.key",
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
        "config": "The node",
        "api_open": "Who may use the API",
        "cluster": "The cluster",
        "certificate_life": "Between nodes",
        "region": "Regions",
        "slots": "Steps",
        "encrypt_payloads": "What is kept from whom",
        "otlp": "Traces and log",
    }


@click.command("start", cls=StartOptionsCommand)
@config_option
@click.option(
    "--data-dir",
    type=click.Path(file_okay=False, path_type=Path),
    default=Path("thaiyyal-data"),
    show_default=True,
    help="Everything the node keeps. One node at a time.",
)
@click.option(
    "--api",
    metavar="HOST:PORT",
    default="127.0.0.1:7410",
    show_default=True,
    callback=_host_and_port,
    help="Where the HTTP API listens; port 0 takes a free one.",
)
@click.option(
    "--public-url",
    "public_urls",
    metavar="URL",
    multiple=True,
    callback=_public_urls,
    help="How browsers call the cluster through a proxy, such as https://flows.example.org; its pages may then change "
    "things (docs/operations/reverse-proxy.md).",
)
@click.option(
    "--drain-time",
    metavar="TIME",
    default="5s",
    show_default=True,
    callback=_drain_time,
    help="When the node is stopped, tasks that run get so long. What has not ended then is reported as lost."
    " The whole stop takes at most 15 s more.",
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
    help="Runner processes; auto is one per CPU that the node may use.",
)
@click.option(
    "--slots-min",
    metavar="N",
    type=click.IntRange(1, 1024),
    help="With --slots-max: so many runners at least.  [default: 1]",
)
@click.option(
    "--slots-max",
    metavar="N",
    type=click.IntRange(1, 1024),
    help="Instead of --slots: runners follow the load, up to so many.",
)
@click.option(
    "--resources",
    metavar="NAME=AMOUNT,…",
    multiple=True,
    callback=_resources,
    help="What steps with `resources` may reserve here: things to count, such as gpu=1; cpu=8 and memory=24GiB in "
    "place of what the node finds (docs/operations/resource-limits.md).",
)
@click.option(
    "--load", "modules", metavar="MODULE", multiple=True, help="A Python module with step types of your own."
)
@click.option(
    "--allow-http/--no-allow-http",
    default=False,
    help="Let http steps make requests, https too. Without it they all fail.",
)
@click.option(
    "--allow-localhost/--no-allow-localhost",
    default=False,
    help="http steps and those behind walls may reach loopback addresses.",
)
@click.option(
    "--allow-private/--no-allow-private",
    default=False,
    help="http steps and those behind walls may reach private addresses (10.0.0.0/8 …).",
)
@click.option(
    "--setting",
    "language",
    metavar="NAME=VALUE",
    multiple=True,
    callback=_language_settings,
    help="A limit of the language, such as max_execution_time=10m or max_variables=5000 "
    "(docs/reference/cli.md lists them).",
)
@click.option(
    "--limit",
    "flow_limits",
    metavar="NAME=VALUE",
    multiple=True,
    callback=_flow_limits,
    help="How much is let in, and how long things are kept, such as history_keep_s=7776000 "
    "(docs/reference/limits/README.md).",
)
@click.option(
    "--http-clients",
    metavar="FILE",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Named clients of http steps: base URLs, headers, secrets from the environment "
    "(docs/reference/language/http-requests.md).",
)
@click.option(
    "--secret-stores",
    metavar="FILE",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Where linked secrets may live: Vault, folders, programs (docs/security/secrets.md).",
)
@click.option(
    "--http-proxy",
    metavar="URL",
    help="A proxy for the requests of http steps, such as http://proxy.example.com:3128; `environment` takes "
    "HTTP_PROXY and HTTPS_PROXY. Hosts in NO_PROXY are asked directly.",
)
@click.option(
    "--encrypt-payloads",
    is_flag=True,
    help="Seal inputs, results, signals and error texts: the log, the stores and backups hold nothing that can be read "
    "(docs/security/encryption-at-rest.md). Needs a master key.",
)
@click.option(
    "--master-key-file",
    metavar="FILE",
    type=click.Path(dir_okay=False, path_type=Path),
    help="Master keys for secrets and --encrypt-payloads, the same on every node; `thaiyyal-node cluster encryption create-key` "
    "makes one. Or the variable THAIYYAL_MASTER_KEY.",
)
@click.option(
    "--master-key-command",
    metavar="COMMAND",
    help="The same from what a command prints, such as that of a key service; run once, without a shell.",
)
@click.option(
    "--runner-user",
    metavar="NAME",
    callback=_runner_user,
    help="Steps run as this user, who cannot read the node's keys and data; for a node that is started as root.",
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
    help="With --otlp: the share of starts that are traced. Who sends a traceparent decides alone.",
)
@click.option(
    "--log-format",
    type=click.Choice(["plain", "json"]),
    default="plain",
    show_default=True,
    help="The log, on standard error: lines for people, or one JSON object each.",
)
@click.option(
    "--log-level",
    type=click.Choice(["debug", "info", "warning", "error"]),
    default="info",
    show_default=True,
    help="What is less than this is left out.",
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
