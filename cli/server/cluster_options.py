"""Options of `start` for cluster membership, which are validated before the node opens anything.

`cluster_options` adds them to the command. `membership` checks them together and derives defaults. For example, a node
that joins another host listens on all interfaces and advertises the address that routes to that host.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Literal, cast

import click

from cli.common import exits
from cli.common.options import option_group
from node.identity.sites import Site, site_of
from node.language.request_times import duration_s
from node.system.addresses import format_address, is_loopback, is_wildcard, loopback_towards, parse_address

CLUSTER_PORT: Final = 7411
# The longest name that gossip can carry; see gossip/meta.py.
name_chars_max: Final = 64
token_file_bytes_max: Final = 4096


@dataclass(frozen=True, slots=True, kw_only=True)
class MembershipOptions:
    """The validated cluster options, as input for `NodeSettings.from_options`."""

    host: str
    port: int
    advertise: str | None
    join: tuple[str, ...] = ()
    token: str | None = field(default=None, repr=False)
    role: Literal["voter", "worker"] = "voter"
    queues: tuple[str, ...] = ()
    labels: dict[str, str] = field(default_factory=dict)
    voters: int = 3
    replace_after_s: float = 300.0
    home_after_s: float = 600.0
    insecure: bool = False
    certificate_life_s: float = 30 * 86400.0
    own_pki: tuple[Path, Path, Path] | None = None


def _option_callback(read: Callable[[Any], Any]) -> Callable[[click.Context, click.Parameter, Any], Any]:
    def callback(context: click.Context, parameter: click.Parameter, value: Any) -> Any:
        try:
            return None if value is None else read(value)
        except ValueError as error:
            raise click.BadParameter(str(error), context, parameter) from None

    return callback


def _joins(values: tuple[str, ...]) -> tuple[str, ...]:
    parts = [part for value in values for part in value.split(",") if part.strip()]
    found = []
    for part in parts:
        host, port = parse_address(part, default_port=CLUSTER_PORT)
        if port == 0:
            raise ValueError(f"{part!r}: port 0 is not valid here; use the cluster port of a member")
        found.append(format_address(host, port))
    return tuple(dict.fromkeys(found))


def _queues(text: str) -> tuple[str, ...]:
    names = [name.strip() for name in text.split(",")]
    for name in names:
        if not name or not name.isprintable() or len(name) > name_chars_max:
            raise ValueError(f"{name[:80]!r} is not a valid queue name; use 1 to {name_chars_max} characters")
    return tuple(dict.fromkeys(names))


def read_labels(values: tuple[str, ...]) -> dict[str, str]:
    """Parse option values such as `zone=b,disk=ssd`. Raises `ValueError` if one is invalid."""
    labels: dict[str, str] = {}
    for pair in [pair for value in values for pair in value.split(",")]:
        name, equals, value = (part.strip() for part in pair.partition("="))
        if not equals or not name or not value:
            raise ValueError(f"{pair!r} is not NAME=VALUE, for example zone=b")
        for part in (name, value):
            if not part.isprintable() or len(part) > name_chars_max:
                raise ValueError(f"{part[:80]!r} is longer than {name_chars_max} characters")
        if labels.setdefault(name, value) != value:
            raise ValueError(f"{name!r} is given twice")
    return labels


def _certificate_life(text: str) -> float:
    seconds = duration_s(text)
    if not 10 <= seconds <= 3650 * 86400:
        raise ValueError(f"{text!r} is not between 10s and 3650d")
    return seconds


def _replace_after(text: str) -> float:
    seconds = duration_s(text)
    if seconds < 5:
        raise ValueError(f"{text!r} is too short, because a restart takes a few seconds; use at least 5s")
    return seconds


def _home_after(text: str) -> float:
    seconds = duration_s(text)
    if seconds < 5:
        raise ValueError(
            f"{text!r} is too short, because every restart would move the leader; use at least 5s"
        )
    return seconds


cluster_options: Final = option_group(
    click.option(
        "--cluster",
        metavar="HOST:PORT",
        callback=_option_callback(parse_address),
        help="Address on which this node listens for other nodes, over TCP and UDP. [::] means all IPv4 and IPv6 "
        "interfaces.  [default: 127.0.0.1:7411, or port 7411 on all interfaces if you use --advertise or "
        "join another host]",
    ),
    click.option(
        "--advertise",
        metavar="HOST",
        help="Host name or IP address that other nodes use to reach this one. Needed if --cluster is [::] or "
        "0.0.0.0.",
    ),
    click.option(
        "--join",
        metavar="HOST:PORT",
        multiple=True,
        callback=_option_callback(_joins),
        help="Join the cluster of the node with this cluster address. Can be repeated.",
    ),
    click.option(
        "--token",
        metavar="TEXT",
        envvar="THAIYYAL_TOKEN",
        show_envvar=True,
        hide_input=True,
        help="Join token from `cluster tokens create`. Needed only for the first start with --join.",
    ),
    click.option(
        "--token-file",
        metavar="FILE",
        type=click.Path(dir_okay=False, path_type=Path),
        help="File with the join token, which hides the token from `ps`. You can delete the file after the first "
        "start.",
    ),
    click.option(
        "--role",
        type=click.Choice(["voter", "worker", "witness"]),
        default="voter",
        show_default=True,
        help="A voter can store the Raft log and become the leader. A worker only runs tasks, and a witness only "
        "votes.",
    ),
    click.option(
        "--queues",
        metavar="A,B",
        callback=_option_callback(_queues),
        help="Run only the tasks in these queues.",
    ),
    click.option(
        "--labels",
        metavar="NAME=VALUE,…",
        multiple=True,
        callback=_option_callback(read_labels),
        help="Labels of this node, such as zone=b. Steps can require or prefer nodes by label.",
    ),
    click.option(
        "--voters",
        type=click.Choice(["1", "3", "5", "7"]),
        default="3",
        show_default=True,
        help="Number of nodes that store the Raft log. 3 voters survive the loss of one, 5 of two, and 7 of "
        "three. A cluster in three regions uses at least 5. Use the same value on all voters.",
    ),
    click.option(
        "--replace-after",
        metavar="TIME",
        default="5m",
        show_default=True,
        callback=_option_callback(_replace_after),
        help="Replace a voter that has been down for this long, if another node can take its place.",
    ),
    click.option(
        "--home-after",
        metavar="TIME",
        default="10m",
        show_default=True,
        callback=_option_callback(_home_after),
        help="Move the leader back to the home region once the cluster has been healthy for this long.",
    ),
    click.option(
        "--certificate-life",
        metavar="TIME",
        default="30d",
        show_default=True,
        callback=_option_callback(_certificate_life),
        help="Lifetime of node certificates, which are renewed automatically after two thirds of it. Use the "
        "same value on all voters.",
    ),
    *(
        click.option(
            f"--tls-{name}",
            metavar="FILE",
            type=click.Path(exists=True, dir_okay=False, path_type=Path),
            help=text,
        )
        for name, text in (
            (
                "cert",
                "This node's certificate, if you use your own PKI (see `cluster certificates request`).",
            ),
            ("key", "Private key for --tls-cert."),
            ("ca", "Certificate of your CA, which must sign only the nodes of this cluster."),
        )
    ),
    click.option(
        "--insecure",
        is_flag=True,
        help="Turn off TLS between nodes. Allowed only on loopback addresses, for experiments.",
    ),
)


def membership(
    *,
    data_dir: Path,
    site: Site,
    cluster: tuple[str, int] | None,
    advertise: str | None,
    join: tuple[str, ...],
    token: str | None,
    token_file: Path | None,
    role: str,
    queues: tuple[str, ...] | None,
    labels: dict[str, str],
    voters: str,
    replace_after: float,
    home_after: float,
    insecure: bool,
    certificate_life: float,
    tls_cert: Path | None,
    tls_key: Path | None,
    tls_ca: Path | None,
) -> MembershipOptions:
    """Validate the cluster options together. Raises `click.UsageError` or `click.BadParameter`."""
    host, port, advertise = _resolve_addresses(cluster, advertise, join or _known_peers(data_dir))
    if role == "worker" and not join and not has_identity(data_dir):
        raise click.UsageError(
            "the first start with --role worker needs --join HOST:PORT, because a worker cannot run alone"
        )
    if insecure:
        _check_insecure(host, advertise, join)
    own = [path for path in (tls_cert, tls_key, tls_ca) if path is not None]
    if len(own) not in (0, 3) or (own and insecure):
        raise click.UsageError(
            "--tls-cert, --tls-key and --tls-ca must be used together, and cannot be used with --insecure"
        )
    _check_gossip(role, queues or (), labels | site.labels(), advertise or host, port)
    return MembershipOptions(
        host=host,
        port=port,
        advertise=advertise,
        join=join,
        token=_token(data_dir, join, token, token_file),
        role=cast(Literal["voter", "worker"], role),
        queues=queues or (),
        labels=labels,
        voters=int(voters),
        replace_after_s=replace_after,
        home_after_s=home_after,
        insecure=insecure,
        certificate_life_s=certificate_life,
        own_pki=(own[0], own[1], own[2]) if own else None,
    )


def _known_peers(data_dir: Path) -> tuple[str, ...]:
    """Return the peers saved by an earlier run, so that a restart without `--join` picks the same address."""
    from node.cluster.membership.discovery import read_addresses

    return tuple(reversed(read_addresses(data_dir / "neighbours.json")))


def _resolve_addresses(
    cluster: tuple[str, int] | None, advertise: str | None, join: tuple[str, ...]
) -> tuple[str, int, str | None]:
    remote_peers = [address for address in join if not is_loopback(parse_address(address)[0])]
    if cluster is None:
        everywhere = "::"  # Other hosts must reach it, and mutual TLS protects it.
        cluster = (everywhere if remote_peers or advertise else loopback_towards(join), CLUSTER_PORT)
    host, port = cluster
    if advertise is not None:
        _check_advertise(advertise)
        return host, port, advertise.strip("[]")
    if not is_wildcard(host):
        return host, port, None
    if not remote_peers:
        raise click.UsageError(
            f"--cluster {format_address(host, port)} listens on all interfaces, which is not an address that other "
            "nodes can connect to. Add --advertise HOST with this machine's host name or IP address"
        )
    return host, port, own_address_towards(remote_peers[0])


def _check_advertise(advertise: str) -> None:
    hint = "--advertise"
    if not advertise.strip() or is_wildcard(advertise.strip("[]")):
        raise click.BadParameter(
            f"{advertise!r} is not an address that other nodes can connect to", param_hint=hint
        )
    if "/" in advertise or (advertise.count(":") == 1 and "[" not in advertise):
        raise click.BadParameter(
            f"{advertise!r} must be only a host name or IP address; --cluster sets the port", param_hint=hint
        )
    try:
        socket.getaddrinfo(advertise.strip("[]"), None)
    except OSError as error:
        text = (
            f"{advertise!r} cannot be resolved on this machine ({error.strerror or error}); use an IP address, "
            "or a name that every node can resolve"
        )
        raise _network_error(error, text, hint) from None


def _network_error(error: OSError, text: str, option: str) -> click.ClickException:
    """Return the exception to raise for a failed name or route lookup.

    A missing network, as during boot, is temporary. It gets an exit code that tells a service manager to retry.
    """
    if error.errno in (socket.EAI_AGAIN, errno.ENETUNREACH, errno.EHOSTUNREACH):
        return exits.Stop(f"{option}: {text}", exits.CANNOT_START)
    return click.BadParameter(text, param_hint=option)


def own_address_towards(address: str) -> str:
    """Return the local address that routes to `address`, without sending any packet."""
    host, port = parse_address(address)
    try:
        family, kind, protocol, _, where = socket.getaddrinfo(host, port, type=socket.SOCK_DGRAM)[0]
        with socket.socket(family, kind, protocol) as probe:
            probe.connect(where)
            return str(probe.getsockname()[0])
    except OSError as error:
        text = f"{address}: {error.strerror or error}; check the name, or set this node's address with --advertise HOST"
        raise _network_error(error, text, "--join") from None


def _check_insecure(host: str, advertise: str | None, join: tuple[str, ...]) -> None:
    for option, value in (
        ("--cluster", host),
        *((("--advertise", advertise),) if advertise else ()),
        *(("--join", parse_address(address)[0]) for address in join),
    ):
        if not is_loopback(value):
            raise click.UsageError(
                f"--insecure is allowed only on loopback addresses, but {option} is {value}. Without TLS, anyone who "
                "can reach that port could act as a cluster member"
            )


def _check_gossip(role: str, queues: tuple[str, ...], labels: dict[str, str], host: str, port: int) -> None:
    from importlib.metadata import version

    from gossip.errors import MetaTooLarge
    from gossip.meta import NodeMeta, encode_meta

    meta = NodeMeta(
        version=version("thaiyyal-node")[:name_chars_max],
        roles=(role,),
        slots=1024,
        queues=queues,
        labels=labels,
        api_address=format_address(host, 65535),
        cluster_address=format_address(host, port or 65535),
    )
    try:
        encode_meta(meta)
    except MetaTooLarge as error:
        also = ", together with --region and --home" if site_of(labels).region else ""
        raise click.UsageError(f"--queues and --labels{also}: {error}") from None


def has_identity(data_dir: Path) -> bool:
    """Return whether the data directory already belongs to a cluster member."""
    return (data_dir / "security" / "cluster.json").exists()


def _read_token(file: Path, *, needed: bool) -> str | None:
    try:
        with file.open("rb") as opened:
            return opened.read(token_file_bytes_max).decode("utf-8", "replace").strip()
    except OSError as error:
        if not needed:
            return None
        raise click.BadParameter(f"{file}: {error.strerror or error}", param_hint="--token-file") from None


def _token(data_dir: Path, join: tuple[str, ...], token: str | None, file: Path | None) -> str | None:
    from node.identity.join_tokens import TokenInvalid, parse

    explicit = click.get_current_context().get_parameter_source("token")
    if token is not None and file is not None and explicit is click.core.ParameterSource.COMMANDLINE:
        raise click.UsageError("use either --token or --token-file, not both")
    if file is not None:
        token = _read_token(file, needed=not has_identity(data_dir))
    if not join:
        if file is not None or explicit is click.core.ParameterSource.COMMANDLINE:
            raise click.UsageError("a join token needs --join HOST:PORT, the cluster address of a member")
        return None
    if token is None or not token.strip():
        if has_identity(data_dir):
            return None
        raise click.UsageError(
            "the first start with --join needs a join token. Run `thaiyyal-node cluster tokens create` on a member, "
            "and pass the token with --token, --token-file or THAIYYAL_TOKEN"
        )
    try:
        return parse(token).text
    except TokenInvalid as error:
        raise click.BadParameter(
            str(error), param_hint="--token-file" if file is not None else "--token"
        ) from None
