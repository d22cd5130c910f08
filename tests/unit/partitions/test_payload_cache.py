"""A worker deletes the cached payloads of a tenant that has left the partition."""

from tests.support.rigs.payload_rig import three_voters, value


async def test_a_cached_payload_is_deleted_once_no_task_uses_it(tmp_path):
    async with three_voters(tmp_path) as rig:
        cache = (await rig.start("w1")).payloads
        names = {}
        for salt, tenant in enumerate(("shop", "other")):
            names[tenant] = (await cache.keep(value(0.1, salt), tenant=tenant)).hash
            await cache.use([names[tenant]], tenant)
        cache.done_with([names["other"]])
        assert not await cache.evict_tenants("shop".__eq__)
        assert len(cache.store) == 4
        cache.done_with([names["shop"]])
        assert await cache.evict_tenants("shop".__eq__)
        assert (len(cache.store), cache.store.has(names["other"])) == (2, True)
