"""What steps occupy, priced: by tenant, workflow and day; budgets; sizes that steps need; the export as FOCUS."""
