"""What a runner does differently behind a wall: it asks its node for big values."""

from __future__ import annotations

from node.values.in_runner import BigValues, PayloadLost
from node.values.references import CHUNK_BYTES, Reference
from node.worker.attempts import Outbox, RunningAttempt
from node.worker.messages import FromPiece, FromRead
from node.worker.user_steps import current_attempt
from thaiyyal.step_types import StepFailed


class AskedValues(BigValues):
    """Piece by piece from and to the node (values.py), for the attempt that runs."""

    def __init__(self, outbox: Outbox) -> None:
        self._asks = outbox.asks

    def object(self, digest: bytes) -> bytes:
        try:
            found: bytes = self._asks.request(lambda number: FromRead(_ticket(), number, digest)).result()
        except StepFailed as error:
            raise PayloadLost(str(error)) from None
        return found

    def leave(self, value: bytes, reference: Reference) -> None:
        for at in range(0, len(value), CHUNK_BYTES):
            self._leave_piece(value[at : at + CHUNK_BYTES], len(value))

    def _leave_piece(self, piece: bytes, size: int) -> None:
        try:
            self._asks.request(lambda number: FromPiece(_ticket(), number, size, piece)).result()
        except StepFailed as error:
            raise OSError(str(error)) from None


def _ticket() -> int:
    attempt = current_attempt.get()
    assert isinstance(attempt, RunningAttempt)
    return attempt.ticket
