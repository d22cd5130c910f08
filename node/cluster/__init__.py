"""The nodes as one engine: who is a member, who votes, who leads, and how any node answers for all.

- Who leads: `leader_watch.py`. `asking.py` gets done what only the leader can do.
- The engine of every node: `forward.py`, answered by `engine_server.py` on the leader. `questions.py` has what
  all questions are made of, `wire.py` the words of starts. What is asked twice is done once (`once.py`).
- What operators ask: `admin.py` is the face, `control.py` carries it out. `steering.py` is what a leader does unasked,
  as `autopilot.py` decides: who votes. Both see the cluster through `lens.py`, made of what nodes tell (`facts.py`).
- With regions `spreading.py` decides instead, by the ways of `placing.py` (votes) and `leading.py` (the leader).
  `siting.py` gathers what they need, `home.py` chooses home, and `shortfall.py` says what is missing.
- Who is there: `neighbours.py` (gossip), `task_links.py`; what replicas give to others: `replicas.py`.
- Trust: `trusting.py` puts it together; `signing.py`, `following.py`, and `rotating.py` by the steps of `rotation.py`.
- Values: `payloads/` keeps the big ones on the voters, `vault_rows.py` knows what is kept for tenants, and
  `vault_keeper.py` opens it.
"""
