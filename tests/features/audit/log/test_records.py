from __future__ import annotations

from node.coordinator.state.audit.audit_records import AuditRecord, clean, record_of, text_of

TEXT = (
    '{"number":7,"at":1790000000000,"tenant":"acme","who":"token:4f (ann)","action":"startExecution","target":"x",'
    '"about":"größe","outcome":"repeated","how":"token","role":"operator","from":"::1","request":"r","node":"n1",'
    '"count":2,"salt":"00ff"}'
)


def test_the_text_of_a_record_is_the_same_in_every_version():
    """Replicas hash the text. A new field must come last, have a default, and be set only from a new feature level."""
    record = record_of(TEXT)
    assert text_of(record).decode() == TEXT
    assert (
        text_of(AuditRecord(1, 2, "", "a", "b")) == b'{"number":1,"at":2,"tenant":"","who":"a","action":"b"}'
    )


def test_texts_of_clients_are_short_and_printable():
    assert clean("größe 7") == "größe 7"
    assert clean("a\r\nb\x1b[0m\u202e\ud800") == "a\ufffd\ufffdb\ufffd[0m\ufffd\ufffd"
    assert len(clean("a" * 10_000)) == 201
