"""Encryption of classified values while workflows run.

- `task_classifier.py` tracks data classes through a task, in the runner. `text_parts.py` and `partial_masks.py` encrypt
  only the personal parts of a message.
"""

TASK_TRANSFORM = f"{__name__}.task_classifier:TaskClassifier"
