"""RabbitMQ: `connection.py`, the step in `publishing.py`, the trigger in `reading.py`."""

from thaiyyal_rabbitmq.connection import RabbitMQ
from thaiyyal_rabbitmq.publishing import publish
from thaiyyal_rabbitmq.reading import messages

__all__ = ["RabbitMQ", "messages", "publish"]
