"""Shifts the wall clock of a Python process. Nodes load a copy of this file as `sitecustomize`."""

import ctypes
import gc
import time
import types
from datetime import datetime


def shift_clock(offset_s: int) -> None:
    """Add an offset to `time.time`, `time.time_ns` and `datetime.now`, even in modules that are already loaded."""
    real, real_ns = time.time, time.time_ns

    def shifted() -> float:
        return real() + offset_s

    time.time_ns = lambda: real_ns() + offset_s * 10**9
    gc.unfreeze()  # A forked node has frozen its modules, which hides them from the search below.
    for holder in gc.get_referrers(real):
        if isinstance(holder, dict):  # These are module globals and the defaults of keyword arguments.
            holder.update({name: shifted for name, value in holder.items() if value is real})
        elif isinstance(holder, staticmethod):
            holder.__init__(shifted)
        elif isinstance(holder, tuple):
            for function in gc.get_referrers(holder):
                if isinstance(function, types.FunctionType) and function.__defaults__ is holder:
                    function.__defaults__ = tuple(shifted if value is real else value for value in holder)
    gc.freeze()

    # The class is changed in place, because msgspec does not encode subclasses of datetime.
    [attributes] = gc.get_referents(datetime.__dict__)
    attributes["now"] = classmethod(lambda cls, tz=None: cls.fromtimestamp(shifted(), tz))
    ctypes.pythonapi.PyType_Modified(ctypes.py_object(datetime))
