"""How many executions went well, and what steps have used."""
