"""The Kafka integration. Start with `connection.py`.

`publishing.py` has the step, `reading.py` has the trigger, and `clients.py` has the threads that they use.
"""

from thaiyyal_kafka.connection import Kafka
from thaiyyal_kafka.publishing import publish
from thaiyyal_kafka.reading import messages

__all__ = ["Kafka", "messages", "publish"]
