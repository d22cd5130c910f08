"""Debugging of executions.

Read `time_travel/` first.

time_travel/  the state at any event, and value lineage
recordings/   playback of recordings, which time travel, bundles, replays and forks are built on
breakpoints/  pausing the steps of running executions
bundles/      export of an execution as a debug bundle
replay/       running a recorded execution again on the user's machine
"""
