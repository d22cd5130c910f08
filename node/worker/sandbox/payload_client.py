"""Reads and writes large values through the node, because a sandbox cannot see the payload store."""

from __future__ import annotations

from node.values.references import CHUNK_BYTES, PayloadReference
from node.values.runner_payloads import PayloadExchange, PayloadLost
from node.worker.messages import FromChunk, FromRead
from node.worker.python_steps.user_steps import current_attempt
from node.worker.runtime.attempts import RunnerOutbox, RunningAttempt
from thaiyyal.step_types import StepFailed


class SandboxPayloadClient(PayloadExchange):
    """Transfers the current attempt's large values in chunks, to and from `SandboxPayloadServer`."""

    def __init__(self, outbox: RunnerOutbox) -> None:
        self._broker_client = outbox.broker_client

    def read_object(self, digest: bytes) -> bytes:
        try:
            found: bytes = self._broker_client.request(
                lambda number: FromRead(_ticket(), number, digest)
            ).result()
        except StepFailed as error:
            raise PayloadLost(str(error)) from None
        return found

    def write_to_outbox(self, value: bytes, reference: PayloadReference) -> None:
        for at in range(0, len(value), CHUNK_BYTES):
            self._upload_chunk(value[at : at + CHUNK_BYTES], len(value))

    def _upload_chunk(self, piece: bytes, size: int) -> None:
        try:
            self._broker_client.request(lambda number: FromChunk(_ticket(), number, size, piece)).result()
        except StepFailed as error:
            raise OSError(str(error)) from None


def _ticket() -> int:
    attempt = current_attempt.get()
    assert isinstance(attempt, RunningAttempt)
    return attempt.ticket
