"""Tests templates, creates workflows from them, and updates those workflows.

Start with `operations.py`. Untrusted template content is processed in a subprocess (`job_process.py`). Tenant data is
read, and workflows are registered, through the regular API routes (`internal_calls.py`), so the same permissions,
policies, approvals and auditing apply.
"""
