"""The MQTT integration. Start with `connection.py`.

`publishing.py` has the step, `reading.py` has the trigger, and `link.py` runs the paho client.
"""

from thaiyyal_mqtt.connection import Mqtt
from thaiyyal_mqtt.publishing import publish
from thaiyyal_mqtt.reading import messages

__all__ = ["Mqtt", "messages", "publish"]
