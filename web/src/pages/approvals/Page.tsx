/** The Approvals page: lists change requests and the approval steps of executions. */

import { Scale } from "lucide-react"
import { useCallback, useMemo, useSyncExternalStore } from "react"
import type { Page } from ".."
import { joinApprovers } from "../../api"
import { ago, formatTime, pluralize } from "../../format"
import { useNow, useQuery } from "../../live"
import { Masked } from "../../masks/Masked"
import { ShowButton, RevealScope, useReader } from "../../masks/RevealScope"
import { allPages } from "../../components/allPages"
import { Empty, ProblemNote } from "../../components/basics"
import { listOf, useRows } from "../../components/pagination"
import { Count, Table } from "../../components/Table"
import { go, href, updateQueryParams, useRoute } from "../../route"
import { nameOf, useSession } from "../../session"
import { ApprovalStatusBadge, RequestStatusBadge, UnapprovedChangeAlarm, WaitingCount } from "./indicators"
import { ApprovalPage } from "./ApprovalPage"
import { describeWait, headingOf, formatLoopItem, formatTimeLeft } from "./approvals"
import { ChangeRequestPage } from "./ChangeRequestPage"
import {
  type ApprovalsResponse,
  isApproval,
  needsResubmit,
  approvalRoute,
  approvalRow,
  type PendingApproval,
  type ApprovalRow,
  rowsOf,
  titleOf,
  waitsFor,
} from "./changeRequests"
import { APPROVALS_PATH } from "./pendingApprovals"
import "./page.css"

export const page: Page = {
  place: 21,
  section: "Operate",
  title: "Approvals",
  keywords: "inbox forms change requests decisions",
  key: "i",
  icon: Scale,
  may: "look",
  Count: WaitingCount,
  Alarm: UnapprovedChangeAlarm,
}

export default function Content({ id }: { id?: string }) {
  const step = useRoute().parts[2]
  if (id && step) return <ApprovalPage execution={id} step={step} />
  return <RevealScope key={id}>{id ? <ChangeRequestPage id={id} /> : <ApprovalList />}</RevealScope>
}

const idOf = ({ id }: ApprovalRow) => id
const rowRoute = (row: ApprovalRow): Parameters<typeof href> =>
  isApproval(row) ? approvalRoute(row) : [["approvals", row.id]]

const approvalsIn = listOf<PendingApproval>("approvals")
const INVOLVED: ReturnType<typeof listOf<ApprovalRow>> = (response) => approvalsIn(response).map(approvalRow)

const requestersOf = (row: ApprovalRow) => (isApproval(row) ? row.requested_by : [row.by])
const describeRequester = (row: ApprovalRow) =>
  requestersOf(row).map(nameOf).join(", ") ||
  (isApproval(row) && row.trigger ? `trigger ${row.trigger}` : "–")

const NARROW = "(max-width: 760px)"
function onResize(changed: () => void) {
  addEventListener("resize", changed)
  return () => removeEventListener("resize", changed)
}

/** Describe what a row is still waiting for, and who has already approved. */
function describePending(row: ApprovalRow): string {
  if (isApproval(row) && row.may_reply) return "Your reply"
  if (!isApproval(row) && needsResubmit(row)) return `Resubmission by ${nameOf(row.by)}`
  if (row.status !== "waiting") return "–"
  const missing = isApproval(row) ? pluralize(row.missing, "approval") : joinApprovers(row.waits_for)
  const agreed = new Set(row.agreed.map((one) => nameOf(typeof one === "string" ? one : one.by)))
  return agreed.size ? `${missing} (${[...agreed].join(", ")} approved)` : missing
}

function ApprovalList() {
  const { query } = useRoute()
  const { who } = useSession()
  const [whose, isAll] = [query.get("whose") ?? "", query.get("all") === "1"]
  const { get } = useReader()
  const { data, error } = useQuery<ApprovalsResponse>(`${APPROVALS_PATH}${isAll ? "&all=1" : ""}`, {
    gap_ms: 3000,
    by: useMemo(() => allPages(get), [get]),
  })
  const involved = useRows(`/v1/approvals${isAll ? "?all=1" : ""}`, INVOLVED, { gap_ms: 3000, by: get })
  const now = useNow(5000)
  const isNarrow = useSyncExternalStore(onResize, () => matchMedia(NARROW).matches)
  const rows = useMemo(() => {
    const isMine = (row: ApprovalRow) => requestersOf(row).map(nameOf).includes(nameOf(who.subject))
    return (data ? rowsOf(data, who.subject, involved.rows) : []).filter(
      (row) => !whose || (whose === "me" ? waitsFor(who.subject, row) : isMine(row)),
    )
  }, [data, involved.rows, whose, who.subject])
  // The table mixes several lists, so its rows are mapped to those of the paginated one by their share.
  const scale = involved.rows.length / (rows.length || 1)
  const onView = useCallback(
    (first: number, last: number) => involved.onView(Math.floor(first * scale), Math.ceil(last * scale)),
    [involved.onView, scale],
  )
  const chips = [
    ["me", "Waiting for me"],
    ["mine", "Requested by me"],
  ]
  return (
    <div className="page fixed">
      <header className="top">
        <h1>Approvals</h1>
        <ShowButton all="approvals" />
      </header>
      {data?.truncated && <p className="note">Only the newest are shown until all nodes are upgraded.</p>}
      <div className="filters">
        <div className="chips approval-filters" role="group" aria-label="Filter">
          {chips.map(([name, title]) => (
            <button
              key={name}
              aria-pressed={whose === name}
              onClick={() => updateQueryParams({ whose: whose === name ? undefined : name })}
            >
              {title}
            </button>
          ))}
        </div>
        <label>
          <input
            type="checkbox"
            checked={isAll}
            onChange={({ target }) => updateQueryParams({ all: target.checked ? "1" : undefined })}
          />{" "}
          Include closed requests
        </label>
      </div>
      <ProblemNote problem={error ?? (isAll || whose === "mine" ? involved.error : undefined)} />
      {data && !involved.isLoading && !rows.length ? (
        <Empty
          title={whose ? "No approvals match this filter" : isAll ? "No approvals" : "No pending approvals"}
        >
          {whose ? (
            <a className="button" href={href(["approvals"])}>
              Clear filters
            </a>
          ) : (
            <>
              <p>
                Approval steps that you requested or can respond to appear here, along with change requests.
              </p>
              {!isAll && (
                <div className="actions">
                  <a className="button" href={href(["approvals"], { all: "1" })}>
                    View closed requests
                  </a>
                </div>
              )}
            </>
          )}
        </Empty>
      ) : (
        <Table
          label="Approvals"
          className="requests"
          rows={rows}
          id={idOf}
          onView={onView}
          rowHeight={isNarrow ? 76 : undefined}
          onOpen={(row) => go(...rowRoute(row))}
          head={
            <>
              <span role="columnheader">Status</span>
              <span role="columnheader">Request</span>
              <span role="columnheader">Requested by</span>
              <span role="columnheader">Waiting for</span>
              <span role="columnheader">Created</span>
              <span role="columnheader">Expires</span>
            </>
          }
          cells={(row) => (
            <>
              <span role="gridcell">
                {isApproval(row) ? (
                  <ApprovalStatusBadge status={row.status} waiting={describeWait(row)} />
                ) : waitsFor(who.subject, row) ? (
                  <RequestStatusBadge status="waiting" text="waiting for you" />
                ) : (
                  <RequestStatusBadge status={row.status} />
                )}
              </span>
              <span role="gridcell">
                <a className="strong" href={href(...rowRoute(row))}>
                  {isApproval(row) ? <Masked text={headingOf(row)} /> : titleOf(row)}
                </a>{" "}
                {isApproval(row) && (
                  <em>{[row.workflow_id, formatLoopItem(row)].filter(Boolean).join(", ")}</em>
                )}
                {!isApproval(row) && row.urgent && <span className="bad">emergency change</span>}
              </span>
              <span role="gridcell" title={requestersOf(row).join(", ")}>
                {describeRequester(row)}
              </span>
              <span role="gridcell" title={describePending(row)}>
                {describePending(row)}
              </span>
              <span role="gridcell">{ago(row.at, now)}</span>
              <span role="gridcell" title={formatTime(row.until)}>
                {row.until && row.status === "waiting" && (
                  <>
                    {isNarrow && "expires "}
                    {formatTimeLeft(row.until, now)}
                  </>
                )}
              </span>
            </>
          )}
        />
      )}
      <Count of="approval" rows={rows.length} hasMore={involved.hasMore} first="newest" />
    </div>
  )
}
