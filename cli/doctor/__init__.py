"""The `doctor` command, which checks the health of a cluster. Start with cluster_checks.py.

    cluster_checks.py   gathers the facts, and runs the core checks and all others
    *_checks            checks for the audit log and its streams, blockers, regions, steps and triggers
    findings.py         the result of one check
    probes.py           measures disk latency and port reachability

The `--chaos` self-test is in cli/server/chaos/.
"""
