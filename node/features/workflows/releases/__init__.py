"""Labels of workflows, releases that are judged step by step, and the way back."""
