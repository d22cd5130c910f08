"""Decides which ready attempt runs next and on which worker, and measures demand for autoscaling.

Start with scheduler.py, which describes the order. dispatcher.py feeds it and sends the tasks, and lanes.py has its
data structures.
"""
