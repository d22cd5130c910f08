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
from node.addresses import format_address, is_loopback, is_wildcard, loopback_towards, parse_address
from node.request_times import duration_s
from node.sites import Site, site_of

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
            raise ValueError(f"{part!r}: port 0 is nobody's; give the cluster port of a member")
        found.append(format_address(host, port))
    return tuple(dict.fromkeys(found))


def _queues(text: str) -> tuple[str, ...]:
    names = [name.strip() for name in text.split(",")]
    for name in names:
        if not name or not name.isprintable() or len(name) > name_chars_max:
            raise ValueError(f"{name[:80]!r} is no name of a queue: 1 to {name_chars_max} characters")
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
        raise ValueError(f"{text!r} is not from 10s to 3650d")
    return seconds


def _replace_after(text: str) -> float:
    seconds = duration_s(text)
    if seconds < 5:
        raise ValueError(f"{text!r} is too short: a restart takes some seconds; at least 5s")
    return seconds


def _home_after(text: str) -> float:
    seconds = duration_s(text)
    if seconds < 5:
        raise ValueError(f"{text!r} is too short: the leader would follow every restart; at least 5s")
    return seconds


cluster_options: Final = option_group(
    click.option(
        "--cluster",
        metavar="HOST:PORT",
        callback=_option_callback(parse_address),
        help="Where other nodes reach this one, TCP and UDP.  [default: 127.0.0.1:7411; with --advertise, or "
        "--join of another host, [::]:7411, which is every address of this one, IPv4 and IPv6]",
    ),
    click.option(
        "--advertise",
        metavar="HOST",
        help="The name or address that other nodes dial; needed when --cluster is [::] or 0.0.0.0.",
    ),
    click.option(
        "--join",
        metavar="HOST:PORT",
        multiple=True,
        callback=_option_callback(_joins),
        help="The cluster port of a member; may be given several times.",
    ),
    click.option(
        "--token",
        metavar="TEXT",
        envvar="THAIYYAL_TOKEN",
        show_envvar=True,
        hide_input=True,
        help="From `cluster tokens create`; for the first start with --join.",
    ),
    click.option(
        "--token-file",
        metavar="FILE",
        type=click.Path(dir_okay=False, path_type=Path),
        help="The same from a file, out of sight of `ps`; it may be gone at later starts.",
    ),
    click.option(
        "--role",
        type=click.Choice(["voter", "worker", "witness"]),
        default="voter",
        show_default=True,
        help="A voter may hold the log; a worker only runs tasks; a witness only votes.",
    ),
    click.option(
        "--queues", metavar="A,B", callback=_option_callback(_queues), help="Run tasks of these queues only."
    ),
    click.option(
        "--labels",
        metavar="NAME=VALUE,…",
        multiple=True,
        callback=_option_callback(read_labels),
        help="What steps may require of or prefer in a node, such as zone=b.",
    ),
    click.option(
        "--voters",
        type=click.Choice(["1", "3", "5", "7"]),
        default="3",
        show_default=True,
        help="So many nodes hold the log: 3 survive 1 loss, 5 two, 7 three; over three regions at least 5. "
        "Give all voters the same.",
    ),
    click.option(
        "--replace-after",
        metavar="TIME",
        default="5m",
        show_default=True,
        callback=_option_callback(_replace_after),
        help="A voter dead for so long is replaced when another node can vote.",
    ),
    click.option(
        "--home-after",
        metavar="TIME",
        default="10m",
        show_default=True,
        callback=_option_callback(_home_after),
        help="When all has been well for so long, the leader returns to its home region.",
    ),
    click.option(
        "--certificate-life",
        metavar="TIME",
        default="30d",
        show_default=True,
        callback=_option_callback(_certificate_life),
        help="Of the nodes' certificates, which renew themselves at two thirds. Give all voters the same.",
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
                "Between nodes: this node's certificate, of a PKI of your own (see `cluster certificates request`).",
            ),
            ("key", "Its key."),
            ("ca", "The CA that signs the nodes of this cluster, and nobody else."),
        )
    ),
    click.option("--insecure", is_flag=True, help="No TLS between nodes; on loopback only, for experiments."),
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
            "the first start with --role worker needs --join HOST:PORT: a worker holds no log and cannot be alone"
        )
    if insecure:
        _check_insecure(host, advertise, join)
    own = [path for path in (tls_cert, tls_key, tls_ca) if path is not None]
    if len(own) not in (0, 3) or (own and insecure):
        raise click.UsageError("--tls-cert, --tls-key and --tls-ca go together, and not with --insecure")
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
            f"--cluster {format_address(host, port)} listens on every address of this host, "
            "and other nodes cannot dial that: "
            "say with --advertise HOST which name or address they can"
        )
    return host, port, own_address_towards(remote_peers[0])


def _check_advertise(advertise: str) -> None:
    hint = "--advertise"
    if not advertise.strip() or is_wildcard(advertise.strip("[]")):
        raise click.BadParameter(f"{advertise!r} is nothing that another node can dial", param_hint=hint)
    if "/" in advertise or (advertise.count(":") == 1 and "[" not in advertise):
        raise click.BadParameter(
            f"{advertise!r} is not a host alone; the port is that of --cluster", param_hint=hint
        )
    try:
        socket.getaddrinfo(advertise.strip("[]"), None)
    except OSError as error:
        text = (
            f"{advertise!r} cannot be resolved here ({error.strerror or error}); give a numeric address, "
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
        text = f"{address}: {error.strerror or error}; check the name, or say with --advertise HOST what others dial"
        raise _network_error(error, text, "--join") from None


def _check_insecure(host: str, advertise: str | None, join: tuple[str, ...]) -> None:
    for option, value in (
        ("--cluster", host),
        *((("--advertise", advertise),) if advertise else ()),
        *(("--join", parse_address(address)[0]) for address in join),
    ):
        if not is_loopback(value):
            raise click.UsageError(
                f"--insecure is for loopback only, and {option} is {value}: without TLS whoever reaches that "
                "port is a member"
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
        also = ", with --region and --home" if site_of(labels).region else ""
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
        raise click.UsageError("give either --token or --token-file")
    if file is not None:
        token = _read_token(file, needed=not has_identity(data_dir))
    if not join:
        if file is not None or explicit is click.core.ParameterSource.COMMANDLINE:
            raise click.UsageError("a token goes with --join HOST:PORT, the cluster port of a member")
        return None
    if token is None or not token.strip():
        if has_identity(data_dir):
            return None
        raise click.UsageError(
            "the first start with --join needs a token: `thaiyyal-node cluster tokens create` on a member prints one, give it "
            "with --token, --token-file or THAIYYAL_TOKEN"
        )
    try:
        return parse(token).text
    except TokenInvalid as error:
        raise click.BadParameter(
            str(error), param_hint="--token-file" if file is not None else "--token"
        ) from None
