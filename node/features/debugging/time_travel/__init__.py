"""Any moment of an execution: its state then, what an expression gives there, and where a value came from."""

STABLE_ID = "moments"
