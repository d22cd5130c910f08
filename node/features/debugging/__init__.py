"""Debugging of executions. Recordings are read by `node/coordinator/replay/`.

Read `time_travel/` first.

time_travel/  the state at any event, and value lineage
breakpoints/  pausing the steps of running executions
bundles/      export of an execution as a debug bundle
replay/       running a recorded execution again on the user's machine
"""
