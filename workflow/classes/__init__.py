"""Classes of data: what a workflow marks, and the way that each class takes through its steps."""
