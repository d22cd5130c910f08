"""Changes that the history speaks for: found, tried on a share of executions, and kept only if they prove themselves.

Read `suggestion.py` first. Nothing here is a learned model (ADR 0059).

    rules/       one file for each kind: a query, a patch, its text
    paper/       recorded executions run again through the scheduler, in virtual time
    trying/      a suggestion as a release, and whether its promise was kept
    expecting/   what the leader is told of usual times
"""

STABLE_ID = "optimizing"
