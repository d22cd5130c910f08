"""A step module that never finishes importing."""

import threading

threading.Event().wait()
