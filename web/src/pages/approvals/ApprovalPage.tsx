/** The page for one approval step: the data to review, the form and the outcome. */

import { useEffect, useRef } from "react"
import { apiPath, type Execution } from "../../api"
import { ago, formatUtcTime, formatTime, sentence } from "../../format"
import { isStored } from "../../json"
import { useNow, useQuery } from "../../live"
import { Masked } from "../../masks/Masked"
import { ShowButton, RevealScope, useReader } from "../../masks/RevealScope"
import { renderInlineCode, Empty, ExecutionId, Fact, ProblemNote, StatusMark } from "../../components/basics"
import { PayloadUrlContext } from "../../components/JsonView"
import { go, href, useRoute } from "../../route"
import { nameOf } from "../../session"
import { ApprovalForm } from "./ApprovalForm"
import { usePendingApprovals } from "./pendingApprovals"
import { ApprovalStatusBadge } from "./indicators"
import {
  describeWait,
  fieldsOf,
  headingOf,
  formatLoopItem,
  formatTimeLeft,
  type ApprovalDetails,
  verdictOf,
} from "./approvals"
import { approvalId, approvalRoute } from "./changeRequests"
import { ReviewValues } from "./ReviewValues"
import { Discussion } from "./Discussion"
import "./approval.css"

interface ApprovalPageProps {
  execution: string
  step: string
}

export function ApprovalPage(props: ApprovalPageProps) {
  return (
    <RevealScope key={useRoute().query.get("path")}>
      <ApprovalContent {...props} />
    </RevealScope>
  )
}

function ApprovalContent({ execution, step }: ApprovalPageProps) {
  const { query } = useRoute()
  const path = query.get("path")
  const url = apiPath("executions", execution, "questions", step)
  const { data, error } = useQuery<ApprovalDetails>(path ? `${url}?${new URLSearchParams({ path })}` : url, {
    gap_ms: 1000,
    by: useReader().get,
  })
  if (!data || error?.status === 404)
    return error?.status === 404 ? (
      <Empty title={data ? "This approval is no longer assigned to you" : "Approval not found"}>
        <p>{renderInlineCode(sentence(error.message))}</p>
        <div className="actions">
          <a className="button" href={href(["approvals"])}>
            View all approvals
          </a>
        </div>
      </Empty>
    ) : (
      <ProblemNote problem={error} />
    )
  const isOpen = data.status === "waiting"
  const storedAt = (name: string) =>
    `${url}/payloads/${encodeURIComponent(name)}?${new URLSearchParams({ format: "plain", ...(path && { path }) })}`
  const handleSubmitted = () => {
    const from = query.get("from")
    if (from === "execution") go(["executions", data.execution])
    else if (from?.startsWith("#/editor")) location.hash = from
  }
  return (
    <PayloadUrlContext value={storedAt}>
      <div className="page asking" key={path}>
        <Heading approval={data} />
        <ProblemNote problem={error} />
        <Facts approval={data} />
        {!isOpen && <Outcome approval={data} />}
        {typeof data.text === "string" && data.text && (
          <p className="prose">
            <Masked text={data.text} />
          </p>
        )}
        {isStored(data.text) && <ReviewValues values={[{ name: "Text", value: data.text }]} />}
        <ReviewValues values={data.show} label="Details" />
        <Discussion approval={data} />
        {isOpen && <ApproverResponses approval={data} />}
        {data.may_answer && data.has_delegated && (
          <p className="note">
            You have delegated this approval. You can still respond until your delegate does.
          </p>
        )}
        {!isOpen ? (
          <NextApprovalLinks approval={data} />
        ) : data.may_answer ? (
          <ApprovalForm key={data.since} approval={data} onDone={handleSubmitted} />
        ) : (
          <p className="note">
            You cannot respond: {renderInlineCode(data.why_not ?? "you are not an approver")}.
          </p>
        )}
      </div>
    </PayloadUrlContext>
  )
}

/** The page heading. It takes the focus on load and when the form disappears, for keyboard and screen reader users. */
function Heading({ approval }: { approval: ApprovalDetails }) {
  const { status, may_answer: mayAnswer } = approval
  const heading = useRef<HTMLHeadingElement>(null)
  useEffect(() => heading.current?.focus(), [status, mayAnswer])
  return (
    <header>
      <div className="line">
        <a className="crumb" href={href(["approvals"])}>
          Approvals
        </a>
        <ApprovalStatusBadge status={status} waiting={describeWait(approval)} />
        <ShowButton />
      </div>
      <h1 ref={heading} tabIndex={-1}>
        <Masked text={headingOf(approval)} />
      </h1>
    </header>
  )
}

function Facts({ approval }: { approval: ApprovalDetails }) {
  const { execution, workflow_id: workflow, step, since, until, approvers, needed, status } = approval
  const now = useNow(5000)
  const who = needed > 1 ? `${needed} ${approvers.length ? `of ${approvers.join(", ")}` : "people"}` : ""
  return (
    <dl className="facts">
      {since && (
        <Fact name="Created">
          <span title={formatUtcTime(since)}>{ago(since, now)}</span>
        </Fact>
      )}
      {until && status === "waiting" && (
        <Fact name="Expires">
          <span title={formatUtcTime(until)}>
            {formatTime(until)} <em>{formatTimeLeft(until, now)}</em>
          </span>
        </Fact>
      )}
      {approval.requested_by.length > 0 && (
        <Fact name="Requested by">{approval.requested_by.map(nameOf).join(", ")}</Fact>
      )}
      {(who || !!approvers.length) && <Fact name="Approvers">{who || approvers.join(" or ")}</Fact>}
      <Fact name="Execution">
        {workflow} <ExecutionId id={execution} href={href(["executions", execution], { step })} />
        <em>{formatLoopItem(approval)}</em>
      </Fact>
    </dl>
  )
}

/** Lists the response of each approver. */
function ApproverResponses({ approval }: { approval: ApprovalDetails }) {
  const fields = fieldsOf(approval)
  return approval.decisions.map(({ by, at: time, answer }, place) => (
    <section key={place} className="card" aria-label={`Response from ${nameOf(by)}`}>
      <header>
        <h2 title={by}>
          {nameOf(by)} {verdictOf(answer)}
        </h2>
        {time && <small title={formatUtcTime(time)}>{formatTime(time)}</small>}
      </header>
      <ReviewValues
        values={fields.flatMap(({ name, title = name }) =>
          (answer[name] ?? "") === "" ? [] : [{ name: title, value: answer[name] }],
        )}
      />
    </section>
  ))
}

const STATUS_NOTES = {
  waiting: "",
  decided: "",
  timed_out: "The approval timed out.",
  ended: "This approval no longer needs a response.",
}

/** Shows the approvers' responses and the current status of the execution. */
function Outcome({ approval }: { approval: ApprovalDetails }) {
  const { data: execution } = useQuery<Execution>(apiPath("executions", approval.execution), { gap_ms: 1000 })
  return (
    <>
      <ApproverResponses approval={approval} />
      <p className="line" role="status">
        {STATUS_NOTES[approval.status]}
        {execution && (
          <>
            <a href={href(["executions", execution.id], { step: approval.step })}>View execution</a>
            <StatusMark status={execution.status} />
            {execution.error && (
              <em>
                <Masked text={execution.error.message} />
              </em>
            )}
          </>
        )}
      </p>
    </>
  )
}

/** Links to the list, and to the other approval that has waited longest. */
function NextApprovalLinks({ approval }: { approval: ApprovalDetails }) {
  const own = approvalId({ ...approval, execution_id: approval.execution })
  const next = usePendingApprovals()?.approvals.findLast((one) => approvalId(one) !== own)
  return (
    <footer className="choices">
      <a className="button" href={href(["approvals"])}>
        View all approvals
      </a>
      {next && (
        <a className="button primary" href={href(...approvalRoute(next))}>
          Next approval
        </a>
      )}
    </footer>
  )
}
