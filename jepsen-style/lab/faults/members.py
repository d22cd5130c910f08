"""Membership changes under load."""

from __future__ import annotations

import asyncio

from lab.faults.field import Field


async def replace_node(field: Field) -> None:
    """Lose a voter permanently and replace it with a new node."""
    if not await field.may_lose_one():
        return
    node = field.rng.choice(field.nodes.voters)
    async with field.alone(node):
        field.note(f"replace: node {node.host} loses its disk")
        await asyncio.to_thread(field.replace, node)


async def join_node(field: Field) -> None:
    """Join an extra worker or voter, let it run for a while, and have it leave gracefully."""
    node = field.nodes.spare
    role = field.rng.choice(("worker", "voter"))
    async with field.alone(node):
        field.note(f"join: node {node.host}, {role}")
        await asyncio.to_thread(field.join, node, "--role", role)
        await field.hold()
        field.note(f"leave: node {node.host}, {role}")
        await asyncio.to_thread(field.leave, node)


async def leave_node(field: Field) -> None:
    """Have a member leave gracefully, and replace it with a new node.

    With regions, a voter keeps its vote until the cluster can survive any region loss without it. A temporary node
    therefore joins in the last region, which is the witness's.
    """
    if not await field.may_lose_one():
        return
    node, spare = field.rng.choice(field.nodes.all), field.nodes.spare
    is_helped = bool(node.region) and not node.is_worker
    async with field.alone(node):
        if is_helped:
            field.note(f"join: node {spare.host} in {spare.region}, for the time")
            await asyncio.to_thread(field.join, spare)
        field.note(f"leave: node {node.host}")
        await asyncio.to_thread(field.leave, node)
        field.note(f"join: node {node.host} anew")
        await asyncio.to_thread(field.join, node)
        if is_helped:
            field.note(f"leave: node {spare.host}")
            await asyncio.to_thread(field.leave, spare)


async def drain_node(field: Field) -> None:
    """Drain a member, so that it gets no new tasks and gives up leadership, and in half of the cases its vote.

    Then undo the drain.
    """
    node = field.rng.choice([await field.leader(), field.rng.choice(field.nodes.all)])
    async with field.alone(node):
        field.note(f"drain: node {node.host}")
        path = f"/v1/cluster/members/{node.id}/drain"
        body = {"give_up_vote": field.rng.random() < 0.5, "reduce_fault_tolerance": True}
        await asyncio.to_thread(field.ask_others, node, "POST", path, body)
        await field.hold()
        await asyncio.to_thread(field.ask_others, node, "POST", path, {"on": False})
