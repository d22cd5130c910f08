"""What steps need of processors and memory: for `cost sizes`, and for suggestions.

needs.py    what the tables of analytics say of their attempts
advice.py   from that and what a step asks for, the advice; pure
"""
