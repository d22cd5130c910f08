"""The `audit streams` commands, which forward the audit log to external systems."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from typing import Any, Final

import click

from cli.command_registry import CommandGroup
from cli.common import exits
from cli.common.approval_options import change_request_options
from cli.common.files import read_text
from cli.common.node_calls import call_node
from cli.common.options import confirm, json_option, node_option, yes_option
from cli.common.time_options import since_option
from cli.ui.output import note, print_json, print_table, report_result
from cli.ui.text import age_text, one_line
from thaiyyal.api.audit.streams import Stream
from thaiyyal.client import Client

_FIRST_RESPONSE_TIMEOUT_S: Final = 3.0
"""How long `set` waits for the receiver, so that it can report whether delivery works."""

stream_command = CommandGroup(
    "streams",
    help="Stream the audit log over syslog, HTTPS or OpenTelemetry.\n\n"
    "An admin of all tenants refers to one tenant's stream as TENANT/NAME.",
)


@stream_command.command("set")
@click.argument("name")
@click.option(
    "--to",
    required=True,
    metavar="URL",
    help="Receiver: syslog+tls://HOST:6514, https://… or otlp://HOST:4318.",
)
@click.option(
    "--as",
    "form",
    type=click.Choice(["plain", "ocsf"]),
    default="plain",
    help="Record format: unchanged, or converted to OCSF.",
)
@click.option("--only", type=click.Choice(["refused"]), help="Send only denied or rejected requests.")
@click.option(
    "--action", "actions", metavar="NAME", multiple=True, help="Send only this operation. May be repeated."
)
@click.option("--tenant", metavar="NAME", help="Send only this tenant's records.")
@click.option("--ca", metavar="FILE", help="CA certificate of the receiver, if it uses a private CA.")
@click.option(
    "--certificate-secret", metavar="AUDIT_…", help="Secret with the client certificate and its key."
)
@click.option(
    "--header-secret", metavar="AUDIT_…", help="Secret with a header value, such as `Bearer TOKEN`."
)
@click.option("--header", metavar="NAME", help="Header for --header-secret.  [default: Authorization]")
@since_option
@click.option(
    "--backlog-per-s", type=int, metavar="N", help="Backlog records to send per second.  [default: 5000]"
)
@change_request_options
@node_option
@json_option
def put_command(name: str, to: str, ca: str | None, addresses: list[str], as_json: bool, **more: Any) -> None:
    """Create a stream, or replace its settings.

    A new stream starts at the current time, and an existing one keeps its position. Use --since to start either from an
    earlier time.

    \b
    Examples:
      thaiyyal-node audit streams set siem --to syslog+tls://siem --ca ca.crt
      thaiyyal-node audit streams set lake --to https://lake/in --as ocsf
    """
    bare, of = _split_name(name)
    pem = None if ca is None else read_text(ca)
    call_node(addresses, lambda client: client.audit.streams.put(bare, to, ca=pem, of=of, **more))
    stream = call_node(addresses, lambda client: _wait_for_first_response(client, bare, of))
    if stream["state"] in ("retrying", "down"):
        text = (
            f"is saved, but delivery fails: {one_line(stream['problem'])}\ndelivery is retried automatically"
        )
    elif stream["state"] == "starting":
        text = f"is saved, but its receiver has not responded yet; check with: thaiyyal-node audit streams show {name}"
    else:
        text = f"is {stream['state']}" + (f", {lag_text(stream)} behind" if stream["owed"] else "")
    report_result(f"the stream {name} {text}", stream, as_json=as_json)


async def _wait_for_first_response(client: Client, name: str, of: str | None) -> Stream:
    deadline = asyncio.get_running_loop().time() + _FIRST_RESPONSE_TIMEOUT_S
    while True:
        stream = await client.audit.streams.get(name, of=of)
        if stream["state"] != "starting" or asyncio.get_running_loop().time() > deadline:
            return stream
        await asyncio.sleep(0.1)


@stream_command.command("list")
@node_option
@json_option
def list_command(addresses: list[str], as_json: bool) -> None:
    """List streams with their lag and any undelivered records.

    \b
    Example:
      thaiyyal-node audit streams list
    """
    streams = call_node(addresses, lambda client: client.audit.streams.list())
    if as_json:
        print_json({"streams": list(streams)})
        return
    if not streams:
        note(
            "there are no streams; create one with: thaiyyal-node audit streams set NAME --to syslog+tls://HOST:6514"
        )
        return
    rows = [(qualified_stream_name(each), each["to"], lag_text(each), each["state"]) for each in streams]
    print_table(("NAME", "TO", "LAG", "STATE"), rows)
    for stream in streams:
        for line in describe_stream_problems(stream):
            click.echo(f"{qualified_stream_name(stream)}: {line}", err=True)


@stream_command.command("show")
@click.argument("name")
@node_option
@json_option
def show_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Show the settings and delivery status of a stream.

    \b
    Example:
      thaiyyal-node audit streams show siem
    """
    bare, of = _split_name(name)
    stream = call_node(addresses, lambda client: client.audit.streams.get(bare, of=of))
    if as_json:
        print_json(stream)
        return
    only = [stream["only"], *stream["actions"], stream["tenant"] and f"of tenant {stream['tenant']}"]
    confirmed = stream["confirmed_up_to"]
    lines = [
        ("to", f"{stream['to']}, as {stream['as']}"),
        ("only", ", ".join(filter(None, only))),
        ("CA", stream["ca"] and "custom"),
        ("certificate", stream["certificate_secret"] and f"from the secret {stream['certificate_secret']}"),
        (
            "header",
            stream["header_secret"] and f"{stream['header']}, from the secret {stream['header_secret']}",
        ),
        ("state", stream["state"]),
        ("problem", stream["problem"] and _problem(stream)),
        ("lag", lag_text(stream)),
        ("sent", f"{_records(stream['sent'])}, starting at number {stream['first']}"),
        ("confirmed", f"up to number {confirmed}" if confirmed >= stream["first"] else "nothing yet"),
        ("backlog", stream["owed"] and f"{_ranges(stream['owed'])}, {stream['backlog_per_s']} per second"),
        ("lost", stream["gone"] and f"{_records(stream['gone_total'])}: {_ranges(stream['gone'])}"),
        ("rejected", stream["refused"] and _records(stream["refused_total"])),
        *[("", f"{_refused(each)}: {each['why']}") for each in stream["refused"]],
    ]
    for label, text in lines:
        if text:
            click.echo(f"{label:12} {one_line(text)}")


@stream_command.command("pause")
@click.argument("name")
@change_request_options
@node_option
@json_option
def pause_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Pause a stream. It keeps its position in the log.

    \b
    Example:
      thaiyyal-node audit streams pause siem
    """
    bare, of = _split_name(name)
    stream = call_node(addresses, lambda client: client.audit.streams.pause(bare, of=of))
    report_result(
        f"paused; resume it with: thaiyyal-node audit streams resume {name}", stream, as_json=as_json
    )


@stream_command.command("resume")
@click.argument("name")
@change_request_options
@node_option
@json_option
def resume_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Resume a stream from where it stopped.

    \b
    Example:
      thaiyyal-node audit streams resume siem
    """
    bare, of = _split_name(name)
    stream = call_node(addresses, lambda client: client.audit.streams.resume(bare, of=of))
    report_result(f"resumed the stream {name}, {lag_text(stream)} behind", stream, as_json=as_json)


@stream_command.command("delete")
@click.argument("name")
@yes_option
@change_request_options
@node_option
@json_option
def delete_command(name: str, yes: bool, addresses: list[str], as_json: bool) -> None:
    """Delete a stream and its saved position.

    \b
    Example:
      thaiyyal-node audit streams delete siem
    """
    bare, of = _split_name(name)
    confirm(f"Delete the stream {name}? Its receiver will get no more records.", yes)
    call_node(addresses, lambda client: client.audit.streams.delete(bare, of=of))
    report_result(f"deleted the stream {name}", {"deleted": name}, as_json=as_json)


def qualified_stream_name(stream: Stream) -> str:
    """Return the stream's name in the form that commands accept: NAME or TENANT/NAME."""
    return f"{stream['of']}/{stream['name']}" if stream["of"] else str(stream["name"])


def lag_text(stream: Stream) -> str:
    """Describe a stream's lag, such as `412 records, 3 min`."""
    seconds = stream["behind_s"]
    units = (("d", 86_400), ("h", 3600), ("min", 60))
    unit, size = next(((unit, size) for unit, size in units if seconds >= 2 * size), ("s", 1))
    return f"{_records(stream['behind_records'])}, {seconds // size:.0f} {unit}"


def describe_stream_problems(stream: Stream) -> list[str]:
    """Return one line each for a stream's current failure, its rejected records and its lost records."""
    lines = [_problem(stream)] if stream["problem"] else []
    if refused := stream["refused"]:
        named = ", ".join(map(_refused, refused[-5:]))
        more = "…, " if len(refused) > 5 else ""
        lines.append(
            f"the receiver rejected {_records(stream['refused_total'])}: {more}{named}; {refused[-1]['why']}"
        )
    elif stream["refused_total"]:  # Another partition has the details.
        lines.append(f"the receiver rejected {_records(stream['refused_total'])}")
    if stream["gone_total"] and not stream["gone"]:
        lines.append(f"lost before they were sent: {_records(stream['gone_total'])}")
    elif stream["gone"]:
        lines.append(
            f"lost before they were sent: {_records(stream['gone_total'])}, {_ranges(stream['gone'])}"
        )
    return list(map(one_line, lines))


def _problem(stream: Stream) -> str:
    since = stream["failing_since"]
    return str(stream["problem"]) + (f" (it first failed {age_text(since)})" if since else "")


def _split_name(text: str) -> tuple[str, str | None]:
    of, _, name = text.rpartition("/")
    if not name:
        raise exits.Stop("give the stream as NAME or TENANT/NAME", exits.USAGE)
    return name, of or None


def _records(count: int) -> str:
    return f"{count} record{'' if count == 1 else 's'}"


def _ranges(ranges: Iterable[Sequence[int]]) -> str:
    return ", ".join(str(first) if first == last else f"{first} to {last}" for first, last in ranges)


def _refused(refusal: Stream) -> str:
    numbers = _ranges([(refusal["first"], refusal["last"])])
    return numbers if refusal["first"] == refusal["last"] else f"{refusal['count']} of {numbers}"
