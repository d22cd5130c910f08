"""The API for operating a cluster. The mechanisms are in `node/cluster/`.

Read `status/` first.

status/   health, readiness, status and metrics of a node
health/   the health check of every member
members/  the member list, join tokens and certificates
"""
