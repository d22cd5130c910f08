"""Who may do what: the roles, rules in Cedar, and roles for a time. Pure: no state, clock or network of its own."""
