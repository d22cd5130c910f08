"""Usual times go from the tables of analytics to the leader, which tells by them when things will end."""
