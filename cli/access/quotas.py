"""The `access quotas` commands, which manage the quotas and fair-share weights of tenants."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

import click

from cli.command_registry import CommandGroup
from cli.common.approval_options import change_request_options
from cli.common.node_calls import call_node
from cli.common.options import json_option, node_option
from cli.ui.output import note, print_json, print_table, report_result
from node.language.policies.policy import weight_max, weight_min
from node.language.policies.resources import SizeInvalid, cpu_text, memory_text, parse_cpu, parse_memory
from thaiyyal.client import Client

_NONE: Final = "none"
_Columns = Mapping[str, tuple[str, Callable[[Any], object]]]
_ADMISSION_COLUMNS: Final[_Columns] = {
    "executions_live_max": ("EXECUTIONS", int),
    "tasks_queued_max": ("TASKS", int),
    "state_bytes_max": ("BYTES", int),
    "payload_bytes_max": ("PAYLOAD BYTES", int),
}
_RESOURCE_COLUMNS: Final[_Columns] = {
    "millicpu_max": ("CPU", cpu_text),
    "memory_bytes_max": ("MEMORY", memory_text),
    "share": ("SHARE", "{:g}".format),
}


class _Limit(click.ParamType):  # type: ignore[type-arg]  # not generic in older click releases
    """An option type that accepts an amount or `none`."""

    def __init__(self, name: str, parse: Callable[[str], float]) -> None:
        self.name = name
        self._parse = parse

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float | str:
        try:
            return _NONE if value == _NONE else self._parse(value)
        except SizeInvalid as error:
            self.fail(f"{value!r} {error}; use `none` to remove the quota", param, ctx)


def _parse_share(written: str) -> float:
    try:
        share = float(written)
    except ValueError:
        share = 0.0
    if not weight_min <= share <= weight_max:
        raise SizeInvalid(f"must be a number from {weight_min:g} to {weight_max:g}")
    return share


quotas = CommandGroup(help="List, set or delete the quotas of tenants.")


@quotas.command("list")
@click.argument("tenant", required=False)
@node_option
@json_option
@click.pass_context
def list_command(context: click.Context, /, **options: Any) -> None:
    """List the quotas of all tenants, or of TENANT.

    \b
    Example:
      thaiyyal-node access quotas list
    """
    context.invoke(set_command, **options)


@quotas.command("set")
@click.argument("tenant", required=False)
@click.option(
    "--executions", "executions_live_max", type=click.IntRange(0), help="Maximum number of live executions."
)
@click.option(
    "--tasks",
    "tasks_queued_max",
    type=click.IntRange(0),
    help="Maximum number of tasks waiting for a worker.",
)
@click.option(
    "--bytes", "state_bytes_max", type=click.IntRange(0), help="Maximum bytes of state in live executions."
)
@click.option(
    "--payload-bytes",
    "payload_bytes_max",
    type=click.IntRange(0),
    help="Maximum bytes of uploads and large results.",
)
@click.option(
    "--cpu",
    "millicpu_max",
    type=_Limit("number", parse_cpu),
    help="Maximum CPUs that running steps reserve. A compute step without `resources` counts as one.",
)
@click.option(
    "--memory",
    "memory_bytes_max",
    type=_Limit("size", parse_memory),
    help="Maximum memory that running steps reserve, such as 200GiB.",
)
@click.option(
    "--share",
    type=_Limit("number", _parse_share),
    help="Fair-share weight among waiting tenants; the default is 1.",
)
@click.option(
    "--none", "nothing", is_flag=True, help="Remove the tenant's quotas, as `access quotas delete` does."
)
@change_request_options
@node_option
@json_option
def set_command(
    tenant: str | None, nothing: bool, addresses: list[str], as_json: bool, **limits: Any
) -> None:
    """Set the quotas of TENANT.

    --executions, --tasks, --bytes and --payload-bytes are set as a group: if you give one, those that you omit return
    to the default for all tenants. --cpu, --memory and --share each keep their value until you set them again; `none`
    removes the value. Without options, the command shows the current quotas.

    \b
    Example:
      thaiyyal-node access quotas set shop --executions 1000 --cpu 16
    """
    given = {name: None if limit == _NONE else limit for name, limit in limits.items() if limit is not None}
    if given and nothing:
        raise click.UsageError("--none cannot be combined with quota options")
    if not (given or nothing):
        found = call_node(addresses, lambda client: client.access.quotas())
        quotas = [each for each in found if tenant in (None, each["tenant"])]
    elif tenant is None:
        raise click.UsageError("name the tenant: thaiyyal-node access quotas set TENANT …")
    else:
        quotas = [call_node(addresses, lambda client: _set(client, tenant, given))]
    if as_json:
        print_json(quotas)
    elif quotas:
        _print(quotas)
    else:
        note(
            "no tenant-specific quotas are set; set them with: thaiyyal-node access quotas set TENANT --executions 1000"
        )


@quotas.command("delete")
@click.argument("tenant")
@change_request_options
@node_option
@json_option
def delete_command(tenant: str, addresses: list[str], as_json: bool) -> None:
    """Delete the quotas of TENANT, so that the defaults apply again.

    \b
    Example:
      thaiyyal-node access quotas delete shop
    """
    remaining = [call_node(addresses, lambda client: _set(client, tenant, {}))]
    report_result(f"deleted the quotas of tenant {tenant}", remaining, as_json=as_json)


async def _set(client: Client, tenant: str, given: Mapping[str, Any]) -> Mapping[str, Any]:
    """Set the given quotas, or remove all of the tenant's quotas if `given` is empty."""
    return await client.access.set_quota(
        tenant, **(given or dict.fromkeys([*_ADMISSION_COLUMNS, *_RESOURCE_COLUMNS]))
    )


def _print(quotas: list[Mapping[str, Any]]) -> None:
    has_resource_quotas = any(each.get(name) is not None for each in quotas for name in _RESOURCE_COLUMNS)
    columns = {**_ADMISSION_COLUMNS, **(_RESOURCE_COLUMNS if has_resource_quotas else {})}
    print_table(
        ("TENANT", *(head for head, _ in columns.values())),
        [
            (
                each["tenant"],
                *("" if each[name] is None else text(each[name]) for name, (_, text) in columns.items()),
            )
            for each in quotas
        ],
    )
