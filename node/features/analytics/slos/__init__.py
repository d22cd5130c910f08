"""Goals: so many executions of a workflow complete within so long. Budget, burn, and who is told."""
