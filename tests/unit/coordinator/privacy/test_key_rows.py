"""Key rows read the same regardless of when they were flushed, and an erased row decrypts nothing."""

from __future__ import annotations

import random
from contextlib import closing

import pytest

from node.coordinator.state.store.flush import FlushJob
from node.coordinator.state.store.live import LiveStore
from node.features import schema
from node.features.privacy.protection.key_rows import KeyRows, key_rows_of
from node.values.classified_format import encode_classes
from node.values.key_row_format import KeyRow

CLASSES = ("payment", "personal")
SUBJECTS = [b"m" + bytes([number]) * 10 for number in range(1, 7)]


def change(rows, rng, ids):
    owners = [id for id in ids if len(id) == 13 and (row := rows.get(id)) and row.seed]
    what, person = rng.randrange(7), rng.choice(SUBJECTS)
    if what < 2 or not owners:
        ids.append(rng.randbytes(13))
        follows = rng.choice([b"", *owners])
        rows.add(ids[-1], KeyRow("t", encode_classes(CLASSES), rng.randbytes(16), person, follows=follows))
    elif what < 4:
        owner = rng.choice(owners)
        ids.append(owner + rng.randbytes(8))
        rows.add(ids[-1], KeyRow("t", subjects=person, feeds=(owner,)))
    elif what == 4:
        before, gone = parts(rows, ids), rows.reachable_from(rows.ids_for_subject(person))
        for id in gone:
            rows.erase(id, 5.0)
        assert parts(rows, ids) == {key: b"" if key[0] in gone else part for key, part in before.items()}
        assert rows.ids_for_subject(person) == []
    elif what == 5:
        before, owner, name = parts(rows, ids), rng.choice(ids)[:13], rng.choice(CLASSES)
        rows.expire(owner, [name], 5.0)
        assert parts(rows, ids) == {
            key: b"" if (key[0][:13], key[1]) == (owner, name) else part for key, part in before.items()
        }
    else:
        rows.forget(rng.choice(ids)[:13])


def parts(rows, ids):
    return {(id, name): rows.part(id, name) for id in ids for name in CLASSES}


def seen(rows):
    return (
        rows.page(),
        rows.page(limit=3),
        [list(rows.reachable_from(rows.ids_for_subject(each))) for each in SUBJECTS],
    )


@pytest.mark.parametrize("seed", range(8))
def test_rows_on_disk_and_in_memory_are_one_table(tmp_path, seed):
    with closing(LiveStore(tmp_path / "live.db", schema())) as store:
        state, flushes, job = store.load()[0], random.Random(-seed - 1), None
        both = [(rows, random.Random(seed), []) for rows in (key_rows_of(state), KeyRows())]
        for index in range(1, 80):
            for each in both:
                change(*each)
            if flushes.random() < 0.3:
                if job is None:
                    job = FlushJob(state, index=index, term=1, ended=[], accepted_before=0)
                else:
                    job = store.write(job)
            assert seen(both[0][0]) == seen(both[1][0])
