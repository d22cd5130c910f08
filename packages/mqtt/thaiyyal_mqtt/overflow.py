"""Estimates the length of a session's queue, because MQTT does not tell a client that the broker drops messages.

A broker sends messages until its window of unacknowledged ones is full, and queues the rest. It sends queued messages
only when the client connects or acknowledges others. The trigger puts a request before and after each batch of
acknowledgements, so queued messages arrive between two responses. Any other message proves that the queue is empty.
"""

from __future__ import annotations

from typing import Final

_MARGIN: Final = 0.9


class OverflowDetector:
    """Counts the QoS 1 messages of one connection that arrive without the broker's queue becoming empty."""

    def __init__(self, queue_max: int) -> None:
        self._limit = max(round(_MARGIN * queue_max), 1) if queue_max else None
        self._queued = 0
        self._is_draining = True  # The response to the subscription follows the messages that have waited.

    def on_response(self) -> None:
        """Record the response to the subscription, or to a request before or after acknowledgements."""
        self._is_draining = not self._is_draining

    def on_message(self) -> bool:
        """Record a message, and return whether it shows that the queue may have been full."""
        self._queued = self._queued + 1 if self._is_draining else 0
        if self._queued != self._limit:
            return False
        self._queued = 0
        return True
