"""MQTT: `connection.py`, the step in `publishing.py`, the trigger in `reading.py`; `link.py` drives paho."""

from thaiyyal_mqtt.connection import Mqtt
from thaiyyal_mqtt.publishing import publish
from thaiyyal_mqtt.reading import messages

__all__ = ["Mqtt", "messages", "publish"]
