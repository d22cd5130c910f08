"""Test scenarios for steps that declare `resources`. Read `supervisor_scenarios.py` first.

They run both on this machine and in a virtual machine whose kernel enforces the limits.
"""
