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
from cli.common.options import confirm, json_option, node_option
from cli.common.time_options import since_option
from cli.ui.output import age_text, note, one_line, print_json, print_table, report_result
from thaiyyal.api.audit.streams import Stream
from thaiyyal.client import Client

_FIRST_RESPONSE_TIMEOUT_S: Final = 3.0
"""How long `put` waits for the receiver, so that it can report whether delivery works."""

stream_command = CommandGroup(
    "streams",
    help="Send the log to your own systems as it comes: syslog, HTTPS, OpenTelemetry.\n\n"
    "An admin of all tenants calls a stream of one of them TENANT/NAME.",
)


@stream_command.command("set")
@click.argument("name")
@click.option(
    "--to", required=True, metavar="URL", help="syslog+tls://HOST:6514, https://… or otlp://HOST:4318."
)
@click.option(
    "--as",
    "form",
    type=click.Choice(["plain", "ocsf"]),
    default="plain",
    help="Records as they are, or OCSF.",
)
@click.option("--only", type=click.Choice(["refused"]), help="Only what was denied or refused.")
@click.option(
    "--action", "actions", metavar="NAME", multiple=True, help="Only this operation; may be repeated."
)
@click.option("--tenant", metavar="NAME", help="Only the records of this tenant.")
@click.option("--ca", metavar="FILE", help="The authority of the receiver's certificate, if it is your own.")
@click.option("--certificate-secret", metavar="AUDIT_…", help="A secret with our certificate and its key.")
@click.option("--header-secret", metavar="AUDIT_…", help="A secret with the value of a header: Bearer ….")
@click.option("--header", metavar="NAME", help="The name of that header, if it is not Authorization.")
@since_option
@click.option("--backlog-per-s", type=int, metavar="N", help="Old records a second; 5000 without.")
@change_request_options
@node_option
@json_option
def put_command(name: str, to: str, ca: str | None, addresses: list[str], as_json: bool, **more: Any) -> None:
    """Create a stream, or replace its settings.

    \b
      thaiyyal-node audit streams set siem --to syslog+tls://siem --ca ca.crt
      thaiyyal-node audit streams set lake --to https://lake/in --as ocsf

    A new stream starts at the current time, and an existing one keeps its position. Use --since to start either from an
    earlier time.
    """
    bare, of = _split_name(name)
    pem = None if ca is None else read_text(ca)
    call_node(addresses, lambda client: client.audit.streams.put(bare, to, ca=pem, of=of, **more))
    stream = call_node(addresses, lambda client: _wait_for_first_response(client, bare, of))
    if stream["state"] in ("retrying", "down"):
        text = (
            f"is kept, but does not get through: {one_line(stream['problem'])}\nit is tried again by itself"
        )
    elif stream["state"] == "starting":
        text = f"is kept; its receiver has not answered yet: thaiyyal-node audit streams show {name}"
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
    """List streams with their lag and any undelivered records."""
    streams = call_node(addresses, lambda client: client.audit.streams.list())
    if as_json:
        print_json({"streams": list(streams)})
        return
    if not streams:
        note("no streams; make one: thaiyyal-node audit streams set NAME --to syslog+tls://HOST:6514")
        return
    rows = [(qualified_stream_name(each), each["to"], lag_text(each), each["state"]) for each in streams]
    print_table(("NAME", "TO", "BEHIND", "STATE"), rows)
    for stream in streams:
        for line in describe_stream_problems(stream):
            click.echo(f"{qualified_stream_name(stream)}: {line}", err=True)


@stream_command.command("show")
@click.argument("name")
@node_option
@json_option
def show_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Show the settings and delivery status of a stream."""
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
        ("authority", stream["ca"] and "its own"),
        ("certificate", stream["certificate_secret"] and f"from the secret {stream['certificate_secret']}"),
        (
            "header",
            stream["header_secret"] and f"{stream['header']}, from the secret {stream['header_secret']}",
        ),
        ("state", stream["state"]),
        ("problem", stream["problem"] and _problem(stream)),
        ("behind", lag_text(stream)),
        ("sent", f"{_records(stream['sent'])}, from number {stream['first']} on"),
        ("confirmed", f"up to number {confirmed}" if confirmed >= stream["first"] else "nothing yet"),
        ("backlog", stream["owed"] and f"{_ranges(stream['owed'])}, {stream['backlog_per_s']} a second"),
        ("gone", stream["gone"] and f"{_records(stream['gone_total'])}: {_ranges(stream['gone'])}"),
        ("refused", stream["refused"] and _records(stream["refused_total"])),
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
    """Pause a stream. It keeps its position in the log."""
    bare, of = _split_name(name)
    stream = call_node(addresses, lambda client: client.audit.streams.pause(bare, of=of))
    report_result(
        f"paused; it goes on with: thaiyyal-node audit streams resume {name}", stream, as_json=as_json
    )


@stream_command.command("resume")
@click.argument("name")
@change_request_options
@node_option
@json_option
def resume_command(name: str, addresses: list[str], as_json: bool) -> None:
    """Resume a stream from where it stopped."""
    bare, of = _split_name(name)
    stream = call_node(addresses, lambda client: client.audit.streams.resume(bare, of=of))
    report_result(f"the stream {name} goes on, {lag_text(stream)} behind", stream, as_json=as_json)


@stream_command.command("delete")
@click.argument("name")
@click.option("--yes", is_flag=True, help="Do not ask.")
@change_request_options
@node_option
def delete_command(name: str, yes: bool, addresses: list[str]) -> None:
    """Delete a stream and its saved position."""
    bare, of = _split_name(name)
    confirm(f"Delete the stream {name}? Its receiver gets no more records.", yes)
    call_node(addresses, lambda client: client.audit.streams.delete(bare, of=of))
    note(f"the stream {name} is deleted")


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
            f"it has refused {_records(stream['refused_total'])}: {more}{named}; {refused[-1]['why']}"
        )
    if stream["gone"]:
        lines.append(
            f"gone before they were sent: {_records(stream['gone_total'])}, {_ranges(stream['gone'])}"
        )
    return list(map(one_line, lines))


def _problem(stream: Stream) -> str:
    since = stream["failing_since"]
    return str(stream["problem"]) + (f" (it first failed {age_text(since)})" if since else "")


def _split_name(text: str) -> tuple[str, str | None]:
    of, _, name = text.rpartition("/")
    if not name:
        raise exits.Stop("a stream is called NAME, or TENANT/NAME", exits.USAGE)
    return name, of or None


def _records(count: int) -> str:
    return f"{count} record{'' if count == 1 else 's'}"


def _ranges(ranges: Iterable[Sequence[int]]) -> str:
    return ", ".join(str(first) if first == last else f"{first} to {last}" for first, last in ranges)


def _refused(refusal: Stream) -> str:
    numbers = _ranges([(refusal["first"], refusal["last"])])
    return numbers if refusal["first"] == refusal["last"] else f"{refusal['count']} of {numbers}"
