"""Explains why an execution waits for more starts, for its business key, or for its start time."""

from __future__ import annotations

from node.coordinator.leader.reads.wait_explainer import format_span, format_utc
from node.coordinator.state.executions.execution import Execution, Gate
from node.coordinator.state.executions.key_index import business_key_of
from node.coordinator.state.executions.program import Program
from node.coordinator.state.state import State
from node.features.executions.explanations.slot_holders import stall_of
from node.features.executions.explanations.wording import format_count


def explain_pending_start(state: State, x: Execution, program: Program, now: float) -> tuple[str, str]:
    """Return why an execution waits at `Gate.WINDOW`, `Gate.KEY` or `Gate.DELAY`, and what would change that."""
    pending, window = x.pending_start, program.plan.window
    assert pending is not None

    def when(time: float) -> str:
        return f"{format_utc(time)}, in {format_span(max(time - now, 0.0))}"

    if x.gate == Gate.DELAY:
        return f"delayed: it starts at {when(x.gate_due)}", ""
    claimants = state.business_keys.claimants(business_key_of(x)) if x.business_key else ()
    if x.gate == Gate.WINDOW:
        text = f"it combines {format_count(pending.starts, 'start')} so far, and starts at {when(x.gate_due)}"
        if window is not None and window.size:
            text = f"collecting a batch: {text}, or when it has {window.size}"
        elif window is not None:
            latest = format_utc(x.created_at + window.max_wait_s)
            text = f"debouncing: {text}; another start postpones that, until {latest} at most"
        if claimants:
            text += f"; execution {claimants[0].id} still holds its business key"
        advice = ""
    elif claimants[0] is x and x.parent is not None:
        text = "waiting for its business key: an earlier child of its parent is compensating its writes"
        advice = f"wait for that; `thaiyyal-node why {x.parent.id}` shows the progress"
    else:
        holder, ahead = claimants[0], [each.id for each in claimants].index(x.id) - 1
        stall = stall_of(state, holder)
        text = f"waiting for its business key: execution {holder.id} holds it{stall and ' and '}{stall}"
        text += f"; {ahead} more ahead in the queue" if ahead else "; it is next in the queue"
        advice = f"wait for that execution to end; `thaiyyal-node why {holder.id}` shows what it is doing"
    if pending.start_at > max(now, x.gate_due):
        text += f"; it is also delayed until {when(pending.start_at)}"
    return text, advice
