"""What if: recorded arrivals, times and failures go through the real scheduler, in virtual time.

Read comparing.py first. It reads executions (recording.py) and the work beside them (beside.py), finds the workers
that there were (stations.py), and replays twice: flow.py takes executions through a definition (course.py), cluster.py
their tasks through the scheduler. load.py knows what services were seen to bear.
"""
