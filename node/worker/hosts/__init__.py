"""Hosts: the processes in which the code of step packages runs, one for each version and tenant."""
