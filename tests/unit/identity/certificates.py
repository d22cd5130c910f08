"""Helpers that create node identities and run real OpenSSL handshakes in memory, without sockets."""

from __future__ import annotations

import ssl
from datetime import datetime
from pathlib import Path

from node.identity.authority import CertificateAuthority, make_key_and_csr
from node.identity.identity import NodeIdentity, load_ca_key, load_identity


def authority_of(data_dir: Path) -> CertificateAuthority:
    identity, key = load_identity(data_dir), load_ca_key(data_dir)
    assert identity is not None
    assert key is not None
    return CertificateAuthority.from_pem(identity.ca_cert, key)


def member(
    founder: tuple[Path, NodeIdentity], node_id: str, *, days: int = 365, now: datetime | None = None
) -> NodeIdentity:
    """Return the identity of another node in the founder's cluster."""
    directory, identity = founder
    key, csr = make_key_and_csr(node_id)
    certificate = authority_of(directory).sign(csr, node_id, days, now=now)
    return NodeIdentity(
        node_id, identity.cluster_id, identity.ca_cert, certificate, key, identity.gossip_keys
    )


def handshake(
    client_context: ssl.SSLContext, server_context: ssl.SSLContext
) -> tuple[ssl.SSLObject, ssl.SSLObject]:
    """Complete a handshake, send one byte each way, and return the client and the server.

    An error on either side is raised, the server's first.
    """
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = client_context.wrap_bio(to_client, to_server, server_side=False)
    server = server_context.wrap_bio(to_server, to_client, server_side=True)
    steps = [
        [server.do_handshake, client.do_handshake],
        [lambda: server.write(b"s"), lambda: client.write(b"c")],
    ]
    steps.append([lambda: server.read(1), lambda: client.read(1)])
    for pair in steps:
        waiting = list(pair)
        for _ in range(10):
            for step in list(waiting):
                try:
                    step()
                except ssl.SSLWantReadError:
                    continue
                waiting.remove(step)
            if not waiting:
                break
        assert not waiting, "the handshake hangs"
    return client, server


def client_view(client_context: ssl.SSLContext, server_context: ssl.SSLContext) -> ssl.SSLError:
    """Return the error that the client sees when the server rejects the handshake."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = client_context.wrap_bio(to_client, to_server, server_side=False)
    server = server_context.wrap_bio(to_server, to_client, server_side=True)
    for _ in range(10):
        try:
            client.do_handshake()
            client.read(1)
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLError as error:
            return error
        try:
            server.do_handshake()
        except ssl.SSLError:
            continue
    raise AssertionError("the client sees no refusal")
