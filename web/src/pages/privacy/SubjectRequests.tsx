/**
 * Lists data subject requests, their progress and their receipts.
 *
 * A request can be waiting for approval, legal holds, running executions or disk scrubbing.
 */

import { Download } from "lucide-react"
import { apiPath, joinApprovers, post } from "../../api"
import { save } from "../../files"
import { ago, formatUtcTime, pluralize } from "../../format"
import { useNow, useQuery } from "../../live"
import { ClassTags } from "../../masks/Masked"
import { Empty, Fact, ProblemNote, renderInlineCode, ExecutionId } from "../../components/basics"
import { ActionButton } from "../../components/Confirmation"
import { listOf, useRows } from "../../components/pagination"
import { Count, Table } from "../../components/Table"
import { href, updateQueryParams, useRoute } from "../../route"
import { nameOf, usePermission } from "../../session"
import { type ApprovalsResponse, needsResubmit } from "../approvals/changeRequests"
import { APPROVALS_PATH, getApprovals } from "../approvals/pendingApprovals"
import { formatErasureCounts, formatHosts, type ErasureCounts, DateLabel } from "./components"

const STATUS_CLASSES = {
  erasing: "running",
  waiting: "waiting",
  held: "paused",
  scrubbing: "running",
  done: "completed",
  withdrawn: "cancelled",
}

interface Blocker {
  kind: string
  text: string
  /** The first legal holds, executions or nodes that the erasure waits for. */
  names: string[]
}

interface Erasure {
  id: string
  status: keyof typeof STATUS_CLASSES
  why: string
  by: string
  asked_at: string
  erased_at: string | null
  ended_at: string | null
  erased: ErasureCounts
  terminated: number
  waits_for: Blocker[]
  overdue: boolean
  may_withdraw: boolean
  receipt?: { receipt: { voters: { id: string }[]; removed: string[]; restored: boolean } } | null
}

const ERASURES = listOf<Erasure>("items")
const idOf = ({ id }: Erasure) => id
const describeBlocker = ({ kind, text }: Blocker) =>
  kind === "shared"
    ? "another erasure for this person that includes data shared with other data subjects"
    : text

const OPERATION_LABELS: Record<string, string> = {
  eraseSubject: "Erasure",
  withdrawErasure: "Erasure withdrawal",
  expediteErasure: "Immediate erasure",
  exportPerson: "Export",
  putHold: "Legal hold",
  releaseHold: "Legal hold release",
  putClass: "Data class change",
  deleteClass: "Data class deletion",
}

export function SubjectRequests() {
  const { data } = useQuery<ApprovalsResponse>(APPROVALS_PATH, { gap_ms: 5000, by: getApprovals })
  const open = data?.decisions.filter(
    (one) => one.operation in OPERATION_LABELS && (one.status === "waiting" || needsResubmit(one)),
  )
  return (
    <>
      {!!open?.length && (
        <ul className="note wait unagreed" aria-label="Pending change requests">
          {open.map((one) => (
            <li key={one.id}>
              <a href={href(["approvals", one.id])}>{one.id}</a> {OPERATION_LABELS[one.operation]}, requested
              by {nameOf(one.by)},{" "}
              {needsResubmit(one)
                ? "is approved and must be resubmitted"
                : `needs approval from ${joinApprovers(one.waits_for)}`}
            </li>
          ))}
        </ul>
      )}
      {usePermission("data:erase") ? (
        <Erasures />
      ) : (
        <Empty title="You do not have permission to view erasures">
          Ask an admin for the <code>data:erase</code> permission.
        </Empty>
      )}
    </>
  )
}

const ErasureStatus = ({ status, overdue }: Erasure) => (
  <span className={`status is-${overdue ? "failed" : STATUS_CLASSES[status]}`}>
    <i aria-hidden="true" />
    {overdue ? "overdue" : status}
  </span>
)

function Erasures() {
  const chosen = useRoute().query.get("erasure")
  const { rows, isLoading, hasMore, error, onView } = useRows("/v1/data/erasures", ERASURES)
  const now = useNow(5000)
  if (!rows.length && !isLoading && !error)
    return (
      <Empty title="No erasure requests">
        <p>To erase a person's data, search for them first.</p>
        <a className="button" href={href(["privacy"])}>
          Find a data subject
        </a>
      </Empty>
    )
  return (
    <>
      <ProblemNote problem={error} />
      <div className="split">
        <Table
          label="Erasures"
          className="erasures"
          rows={rows}
          id={idOf}
          onView={onView}
          onOpen={({ id }) => updateQueryParams({ erasure: id })}
          marked={new Set(chosen ? [chosen] : [])}
          head={["Erasure", "Status", "Reason", "Requested", "Waiting for"].map((title) => (
            <span key={title} role="columnheader">
              {title}
            </span>
          ))}
          cells={(one) => (
            <>
              <span role="gridcell" className="strong">
                {one.id}
              </span>
              <span role="gridcell">
                <ErasureStatus {...one} />
              </span>
              <span role="gridcell" title={one.why}>
                {one.why}
              </span>
              <span role="gridcell" title={formatUtcTime(one.asked_at)}>
                {ago(one.asked_at, now)}
              </span>
              <span role="gridcell">{one.waits_for.map(describeBlocker).join("; ") || "–"}</span>
            </>
          )}
        />
        {chosen && <ErasurePanel key={chosen} id={chosen} />}
      </div>
      <Count of="erasure" rows={rows.length} hasMore={hasMore} first="newest" />
    </>
  )
}

function ErasurePanel({ id }: { id: string }) {
  const { data, error } = useQuery<Erasure>(apiPath("data", "erasures", id))
  return (
    <aside className="panel" aria-label={`Erasure ${id}`}>
      <header>
        <h2>{id}</h2>
        <button className="quiet" onClick={() => updateQueryParams({ erasure: undefined })}>
          Close
        </button>
      </header>
      <ProblemNote problem={error} />
      {data && <ErasureDetails erasure={data} />}
    </aside>
  )
}

function ErasureDetails({ erasure }: { erasure: Erasure }) {
  const { id, erased, receipt, waits_for: waits } = erasure
  const mayScrub = usePermission("data:manage") && waits.some(({ kind }) => kind === "scrub")
  return (
    <>
      <p className="line">
        <span role="status">
          <ErasureStatus {...erasure} />
        </span>
        {receipt && (
          <button
            onClick={() =>
              save({ name: `${id}.receipt.json`, content: () => JSON.stringify(receipt, null, 2) })
            }
          >
            <Download size={14} aria-hidden="true" /> Download receipt
          </button>
        )}
        {waits.some(({ kind }) => kind === "executions") && (
          <ActionButton
            className="danger"
            work={() => post(apiPath("data", "erasures", id, "expedite"))}
            done={`Erasure ${id} no longer waits for executions`}
            confirm={{
              title: `Erase now (${id})`,
              button: "Terminate and erase",
              children: (
                <p>
                  The running executions that this erasure waits for are terminated, without compensation.
                  Their classified data is then erased, and the disks are scrubbed. This cannot be undone.
                </p>
              ),
            }}
          >
            Erase now…
          </ActionButton>
        )}
        {mayScrub && (
          <ActionButton work={() => post("/v1/data:scrub")} done="Disk scrub started">
            Scrub disks now
          </ActionButton>
        )}
        {erasure.may_withdraw && (
          <ActionButton
            work={() => post(apiPath("data", "erasures", id, "withdraw"))}
            done="Erasure withdrawn"
            confirm={{
              title: `Withdraw erasure ${id}`,
              button: "Withdraw erasure",
              children: (
                <p>The person's data is not erased. To erase it later, you must request a new erasure.</p>
              ),
            }}
          >
            Withdraw…
          </ActionButton>
        )}
      </p>
      {waits.map((wait) => (
        <p key={wait.text} className="note wait">
          Waiting for {renderInlineCode(describeBlocker(wait))}.{" "}
          {wait.kind === "executions" && (
            <span className="line">
              {wait.names.map((one) => (
                <ExecutionId key={one} id={one} href={href(["executions", one])} />
              ))}
            </span>
          )}
          {wait.kind === "holds" && <a href={href(["privacy"], { tab: "holds" })}>View legal holds</a>}
        </p>
      ))}
      {!!receipt?.receipt.removed.length && (
        <p className="note bad">
          Destroy the disks of {receipt.receipt.removed.join(", ")}. These nodes left the cluster before their
          disks were scrubbed.
        </p>
      )}
      {receipt?.receipt.restored && (
        <p className="note wait">
          The cluster was restored during the erasure, so the counts may be too low.
        </p>
      )}
      <dl className="facts">
        <Fact name="Reason">{erasure.why}</Fact>
        <Fact name="Requested">
          <DateLabel time={erasure.asked_at} isExact /> by{" "}
          <span title={erasure.by}>{nameOf(erasure.by)}</span>
        </Fact>
        {erasure.erased_at && (
          <Fact name="Unreadable since">
            <DateLabel time={erasure.erased_at} isExact />
          </Fact>
        )}
        {erasure.ended_at && (
          <Fact name="Ended">
            <DateLabel time={erasure.ended_at} isExact />
          </Fact>
        )}
        <Fact name="Erased">
          {formatErasureCounts(erased) || (erasure.ended_at ? "nothing" : "nothing yet")}{" "}
          <ClassTags classes={erased.classes} />
        </Fact>
        {erasure.terminated > 0 && (
          <Fact name="Terminated">{pluralize(erasure.terminated, "execution")}</Fact>
        )}
        {erased.hosts.length > 0 && <Fact name="Recipients to notify">{formatHosts(erased)}</Fact>}
        {receipt && (
          <Fact name="Disks scrubbed on">{receipt.receipt.voters.map((voter) => voter.id).join(", ")}</Fact>
        )}
      </dl>
    </>
  )
}
