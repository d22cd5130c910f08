"""Features that manage personal data.

- `classification/` assigns data classes and data subjects to a workflow's values. Start here.
- `subject_requests/` finds and exports a person's data, and lists who has read it.
- `erasure/` implements retention periods, legal holds, and erasures with signed receipts.
- `protection/` stores the keys, and encrypts values at the extension points of the core. The others depend on it.

All four build on key rows. A key row holds the keys and the data subjects of one execution, loop item or key-value
entry, so erasing its keys erases the data. The encryption is in node/values/class_keys.py.
"""
