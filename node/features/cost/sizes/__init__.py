"""What steps need of processors and memory, and how many nodes would do. It only advises, and stores nothing.

inquiries.py   what the tables of analytics are asked
questions.py   what the leader is asked: what steps ask for, and which nodes there are
nodes.py       from both, the advice for a kind of node; pure. That for a step is node/sizing
"""
