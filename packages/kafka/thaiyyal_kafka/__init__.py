"""Kafka: `connection.py`, the step in `publishing.py`, the trigger in `reading.py`; `clients.py` has the threads."""

from thaiyyal_kafka.connection import Kafka
from thaiyyal_kafka.publishing import publish
from thaiyyal_kafka.reading import messages

__all__ = ["Kafka", "messages", "publish"]
