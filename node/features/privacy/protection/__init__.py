"""Key rows, and the encryption of classified values while workflows run.

- `key_rows.py`, `data_classes.py` and `legal_holds.py` are the tables. Read `key_rows.py` first.
- `workflow_classification.py` finds the classification that applies to a workflow, including the part that
  `inherited_classes.py` carries over from its other versions.
- `input_classifier.py` encrypts values on the node that receives them.
- `guard.py`, `inbound.py` and `forks.py` check them on the leader.
- `key_lifecycle.py` and `retention.py` maintain key rows and enforce legal holds inside `apply`.
- `key_release.py` decides who may decrypt, and `masking.py` fetches those keys for a response.
- `data_access.py` serves other features.
- `task_classifier.py` tracks data classes through a task, in the runner. `text_parts.py` and `partial_masks.py` encrypt
  only the personal parts of a message.
"""

TASK_TRANSFORM = f"{__name__}.task_classifier:TaskClassifier"
