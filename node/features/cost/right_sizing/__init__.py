"""Recommends CPU and memory for steps. `cost sizes` and the suggestions both use it.

measurement.py    measures the usage of attempts from the analytics tables; start here
advice.py         compares that usage with a step's request, without I/O
"""
