"""The RabbitMQ integration. Start with `connection.py`. `publishing.py` has the step, and `reading.py` the trigger."""

from thaiyyal_rabbitmq.connection import RabbitMQ
from thaiyyal_rabbitmq.publishing import publish
from thaiyyal_rabbitmq.reading import messages

__all__ = ["RabbitMQ", "messages", "publish"]
