/** The status badge of a request, the count of pending approvals, and the banner for unapproved urgent changes. */

import { joinApprovers } from "../../api"
import { count, formatTime, pluralize } from "../../format"
import { usePolling } from "../../live"
import { href } from "../../route"
import { nameOf, usePermission, useSession } from "../../session"
import type { ApprovalDetails } from "./approvals"
import { refreshApprovals, usePendingApprovals } from "./pendingApprovals"
import { isUnapprovedUrgent, type ChangeRequestStatus, titleOf, countPending } from "./changeRequests"

const POLL_MS = 60_000

const STATUSES: Record<ChangeRequestStatus, { label: string; look: string }> = {
  waiting: { label: "waiting", look: "waiting" },
  agreed: { label: "approved", look: "running" },
  done: { label: "applied", look: "completed" },
  refused: { label: "rejected", look: "failed" },
  withdrawn: { label: "withdrawn", look: "cancelled" },
  expired: { label: "expired", look: "cancelled" },
  void: { label: "failed", look: "failed" },
}

export const RequestStatusBadge = ({
  status,
  text = STATUSES[status].label,
}: {
  status: ChangeRequestStatus
  text?: string
}) => (
  <span className={`status is-${STATUSES[status].look}`}>
    <i aria-hidden="true" />
    {text}
  </span>
)

const CLOSED = {
  decided: ["done", "decided"],
  timed_out: ["expired", "timed out"],
  ended: ["withdrawn", "closed"],
} as const

/** The status of an approval step. `waiting` is the text for an open one. */
export function ApprovalStatusBadge({
  status,
  waiting,
}: {
  status: ApprovalDetails["status"]
  waiting: string
}) {
  const [look, text] = status === "waiting" ? [status, waiting] : CLOSED[status]
  return <RequestStatusBadge status={look} text={text} />
}

/** The navigation badge with the number of items that are waiting for the current user. */
export function WaitingCount() {
  const latest = usePendingApprovals()
  usePolling(refreshApprovals, POLL_MS) // This also refreshes the store at once after each action.
  const { who } = useSession()
  const waiting = latest && countPending(latest, who.subject)
  if (!waiting) return null
  return (
    <b
      className="waiting"
      title={`${latest.truncated ? "At least " : ""}${pluralize(waiting, "approval")} waiting for you`}
    >
      {count(waiting)}
      {latest.truncated && "+"}
      <span className="unseen"> for you</span>
    </b>
  )
}

/** Warns access managers, on every page, about urgent changes that still need approval. */
export function UnapprovedChangeAlarm() {
  return usePermission("access:manage") ? <Alarm /> : null
}

function Alarm() {
  const found = usePendingApprovals()?.decisions.filter(isUnapprovedUrgent) ?? []
  if (!found.length) return null
  const [first] = found
  return (
    <p className="alarm" role="alert">
      <span>
        <strong>Unapproved emergency change:</strong> {titleOf(first)}, by {nameOf(first.by)}: “{first.urgent}
        ”. Approval from {joinApprovers(first.waits_for)} is due by {formatTime(first.until)}.
      </span>{" "}
      <a href={href(["approvals", first.id])}>View request {first.id}</a>
      {found.length > 1 && <a href={href(["approvals"])}>{count(found.length - 1)} more</a>}
    </p>
  )
}
