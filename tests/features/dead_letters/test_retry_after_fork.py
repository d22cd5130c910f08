"""A failed execution repeats the write of one of its forks only with the caller's consent."""

from tests.features.dead_letters.test_consent import refusal, status


def test_a_retry_repeats_the_write_of_a_fork_only_with_consent(shop):
    id = shop.failed(shop.order("overtaken", 402))
    fork = shop.client.fork(id, "price").id
    assert status(shop, fork) == "completed"
    assert f"pay in fork {fork}" in refusal("repeat_writes", shop.client.retry, id, resend_unknown=True)
    assert "--yes" in shop.cli("executions", "retry", id, status=2).stderr
    assert len(shop.keys("overtaken")) == 2
    shop.cli("executions", "retry", id, "--yes")
    assert (status(shop, id), len(shop.keys("overtaken"))) == ("completed", 3)


def test_a_step_that_a_fork_has_written_is_skipped_without_consent(shop):
    id = shop.failed(shop.order("replaced", 402))
    assert status(shop, shop.client.fork(id, "price").id) == "completed"
    shop.client.skip(id, "pay", {})
    assert (status(shop, id), len(shop.keys("replaced"))) == ("completed", 2)
