/** The page for one change request: the proposed change, who has approved it, and the available actions. */

import { Check, X } from "lucide-react"
import { useMemo, useState } from "react"
import { apiPath, type Definition, type Json, post } from "../../api"
import { brief, formatUtcTime, formatTime, pluralize } from "../../format"
import { Canvas } from "../../graph/Canvas"
import { useQuery } from "../../live"
import { Masked } from "../../masks/Masked"
import { ShowButton, useReader } from "../../masks/RevealScope"
import { savedRequestBody } from "../../components/tokenRequests"
import { Empty, ExecutionId, Fact, Collapsible, ProblemNote, renderInlineCode } from "../../components/basics"
import { ConfirmDialog } from "../../components/Confirmation"
import { Changes, TextChanges } from "../../components/diff/Changes"
import {
  diffDefinitions,
  edgeKey,
  diffFields,
  diffStepStyle,
  summarizeDiff,
} from "../../components/diff/definitionDiff"
import { JsonView } from "../../components/JsonView"
import { TextArea } from "../../components/fields/TextArea"
import { href } from "../../route"
import { nameOf, useSession } from "../../session"
import { RequestStatusBadge } from "./indicators"
import {
  previewChange,
  executionOf,
  needsResubmit,
  type LabelMove,
  type ChangeRequest,
  describeActionResult,
  titleOf,
  type RequestAction,
} from "./changeRequests"

export function ChangeRequestPage({ id }: { id: string }) {
  const { data: request, error } = useQuery<ChangeRequest>(apiPath("decisions", id), { by: useReader().get })
  const { who } = useSession()
  const [verb, setVerb] = useState<RequestAction>()
  if (!request)
    return error?.status === 404 ? (
      <Empty title={`Change request ${id} not found`}>
        <a className="button" href={href(["approvals"])}>
          View all approvals
        </a>
      </Empty>
    ) : (
      <ProblemNote problem={error} />
    )
  const isWaiting = request.status === "waiting"
  const workflow = /^workflow (.+)$/.exec(request.thing)?.[1]
  const isOwn = nameOf(request.by) === nameOf(who.subject)
  const execution = executionOf(request)
  return (
    <div className="page">
      <header className="top">
        <div>
          <a className="crumb" href={href(["approvals"])}>
            Approvals
          </a>
          <h1>{titleOf(request)}</h1>
          <RequestStatusBadge status={request.status} />
        </div>
        {isWaiting && (
          <div className="actions">
            <ShowButton />
            {isOwn && !request.urgent && <button onClick={() => setVerb("urgent")}>Emergency change…</button>}
            {isOwn && <button onClick={() => setVerb("withdraw")}>Withdraw…</button>}
            {request.may_agree && (
              <>
                <button className="danger" onClick={() => setVerb("refuse")}>
                  <X size={14} aria-hidden="true" /> Reject…
                </button>
                <button className="primary" onClick={() => setVerb("agree")}>
                  <Check size={14} aria-hidden="true" /> Approve…
                </button>
              </>
            )}
          </div>
        )}
      </header>
      <ProblemNote problem={error} />
      <ResubmitNote request={request} />
      {request.urgent && !needsResubmit(request) && (
        <p className="note bad">
          This emergency change was applied before approval: “{request.urgent}”.
          {isWaiting && " It still needs approval."}
        </p>
      )}
      {isWaiting && !request.may_agree && !isOwn && request.why_not && (
        <p className="note">You cannot approve this request: {renderInlineCode(request.why_not)}.</p>
      )}
      <dl className="facts">
        <Fact name="Change request">{request.id}</Fact>
        <Fact name="Requested by">
          <span title={request.by}>{nameOf(request.by)}</span>
        </Fact>
        <Fact name="Created">{formatTime(request.at)}</Fact>
        {workflow && (
          <Fact name="Workflow">
            <a href={href(["workflows", workflow])}>{workflow}</a>
          </Fact>
        )}
        {execution && (
          <Fact name="Execution">
            <ExecutionId id={execution} href={href(["executions", execution])} />
          </Fact>
        )}
        {isWaiting && (
          <Fact name={request.urgent ? "Approval due" : "Expires"}>{formatTime(request.until)}</Fact>
        )}
        {request.ended_at && <Fact name="Closed">{formatTime(request.ended_at)}</Fact>}
        {request.outcome && <Fact name="Outcome">{renderInlineCode(request.outcome)}</Fact>}
      </dl>
      <ApproverTable request={request} />
      <ProposedChanges request={request} />
      {verb && <DecideDialog request={request} verb={verb} onClose={() => setVerb(undefined)} />}
    </div>
  )
}

/** Maps each API path that creates a token to the page that has its form. */
const TOKEN_PAGES: Record<string, string> = { "/v1/access/tokens": "access", "/v1/cluster/tokens": "cluster" }

/** Explains that the requester must resubmit a call that the cluster does not run automatically after approval. */
function ResubmitNote({ request }: { request: ChangeRequest }) {
  const { who } = useSession()
  const isOwn = request.by === who.subject
  const form = TOKEN_PAGES[request.request?.path ?? ""]
  if (needsResubmit(request))
    return (
      <p className="note wait to-send" role="status">
        <span>
          <strong>
            {request.urgent ? "Allowed as an emergency change" : "Approved"}, but not applied yet.
          </strong>{" "}
          {isOwn ? "You" : nameOf(request.by)} must resubmit the same request within a day. The approval is
          valid for one use.
        </span>
        {isOwn && form && !!savedRequestBody(request.id) && (
          <a className="button primary" href={href([form], { again: request.id })}>
            Resubmit…
          </a>
        )}
      </p>
    )
  if (!request.send_again || request.status !== "waiting" || request.urgent) return null
  return (
    <p className="note">
      This change is not applied automatically. After it is approved, {isOwn ? "you" : nameOf(request.by)}{" "}
      must resubmit the same request.
    </p>
  )
}

function ApproverTable({ request }: { request: ChangeRequest }) {
  const { asked, agreed, waits_for: missing, status } = request
  return (
    <section aria-label="Approvers" className="scroll approvers">
      <table className="plain">
        <tbody>
          {agreed.map(({ by, comment, at: time }, place) => (
            <tr key={place}>
              <td>
                <RequestStatusBadge status="done" text="approved" />
              </td>
              <th scope="row" title={by}>
                {nameOf(by)}
              </th>
              <td>{comment}</td>
              <td title={formatUtcTime(time)}>{formatTime(time)}</td>
            </tr>
          ))}
          {[...new Set(missing)].map((whom) => (
            <tr key={whom}>
              <td>
                <RequestStatusBadge
                  status={status === "waiting" ? "waiting" : "withdrawn"}
                  text={status === "waiting" ? "pending" : "not approved"}
                />
              </td>
              <th scope="row">{whom}</th>
              <td colSpan={2} className="hint">
                {asked
                  .filter(({ who }) => whom.endsWith(` of ${who}`))
                  .map(({ rule }) => `policy ${rule}`)
                  .join(", ")}
              </td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  )
}

function ProposedChanges({ request }: { request: ChangeRequest }) {
  // Memoize by content: every response is a new object, and redrawing the graph would reset its viewport.
  const text = JSON.stringify([request.request, request.before])
  const content = useMemo(() => previewChange(request), [text])
  const { method, path, body } = request.request ?? { method: "", path: "", body: null }
  return (
    <>
      {content.kind === "workflow" && content.signers && <p>Signed by {content.signers.join(" and ")}</p>}
      {content.kind === "workflow" && <WorkflowChanges {...content} />}
      {request.move && request.status === "waiting" && (
        <LabelChanges move={request.move} isMade={Boolean(request.urgent)} />
      )}
      {content.kind === "text" && (
        <section aria-label="Changes">
          <h3 aria-level={2}>Proposed changes</h3>
          <TextChanges before={content.before} after={content.after} />
        </section>
      )}
      {content.kind === "fields" && <FieldChanges {...content} />}
      {content.kind === "gone" && (
        <Collapsible title="Data to be deleted" open>
          <JsonView value={content.before} name="current value" />
        </Collapsible>
      )}
      <Collapsible title="API request" open={content.kind === "other"}>
        <p className="mono sent">
          {method} {path}
        </p>
        {body !== null && <JsonView value={body} name="body" open={3} />}
      </Collapsible>
      {request.answer && (
        <Collapsible title={`API response: ${request.answer.status}`}>
          <JsonView value={request.answer.body} name="response" />
        </Collapsible>
      )}
    </>
  )
}

function FieldChanges({ before, after }: { before: Json; after: Json }) {
  const changes = diffFields(before, after, "", "", new Set())
  return (
    <section aria-label="Changes" className="scroll fields-changed">
      <h3 aria-level={2}>Proposed changes: {changes.length ? pluralize(changes.length, "field") : "none"}</h3>
      {!!changes.length && (
        <table className="plain">
          <thead>
            <tr>
              <th scope="col">Field</th>
              <th scope="col">Current</th>
              <th scope="col">Proposed</th>
            </tr>
          </thead>
          <tbody>
            {changes.map((change) => (
              <tr key={change.field}>
                <th scope="row" className="mono">
                  {change.field}
                </th>
                <td className="mono before">
                  {change.before === undefined ? (
                    <em>not set</em>
                  ) : (
                    <Masked text={brief(change.before, 1000)} />
                  )}
                </td>
                <td className="mono after">
                  {change.after === undefined ? (
                    <em>not set</em>
                  ) : (
                    <Masked text={brief(change.after, 1000)} />
                  )}
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
    </section>
  )
}

function LabelChanges({ move, isMade }: { move: LabelMove; isMade: boolean }) {
  const { label, from_version: from, to_version: to } = move
  const [before, after] = useMemo(() => [move.before ?? {}, move.after], [from, to])
  return (
    <>
      <p>
        <b>{label}</b> {isMade ? `was ${to ? "moved" : "removed"}` : `would ${to ? "move" : "be removed"}`}
        {from && ` from version ${from}`}
        {to && ` to version ${to}`}.
      </p>
      {after && <WorkflowChanges before={before} after={after} />}
    </>
  )
}

function WorkflowChanges({ before, after }: { before: Definition; after: Definition }) {
  const changed = useMemo(() => diffDefinitions(before, after), [before, after])
  return (
    <section aria-label="Changes">
      <h3 aria-level={2}>Proposed changes: {summarizeDiff(changed)}</h3>
      <Changes of={changed} />
      <div className="canvas compared">
        <Canvas
          definition={changed.union}
          chosen={undefined}
          onChoose={() => {}}
          look={(step) => diffStepStyle(changed, step)}
          edgeClass={(edge) => changed.edges.get(edgeKey(edge)) ?? ""}
        />
      </div>
    </section>
  )
}

const ACTION_TEXTS: Record<RequestAction, { title: string; about: string; button: string }> = {
  agree: {
    title: "Approve",
    about: "After the last required approval, the change is applied immediately on behalf of the requester.",
    button: "Approve",
  },
  refuse: {
    title: "Reject",
    about: "The change will not be applied. The requester can see your comment.",
    button: "Reject",
  },
  urgent: {
    title: "Emergency change",
    about:
      "If the policy allows emergency changes, the change is applied now. It still needs approval within a day, and all admins see a warning while the approval is pending.",
    button: "Apply now",
  },
  withdraw: {
    title: "Withdraw",
    about: "The request is closed, and the change will not be applied.",
    button: "Withdraw",
  },
}

const RESUBMIT_HINT = "After the last required approval, the requester can resubmit the request once."

interface DecideProps {
  request: ChangeRequest
  verb: RequestAction
  onClose: () => void
}

function DecideDialog({ request, verb, onClose }: DecideProps) {
  const { title, about, button } = ACTION_TEXTS[verb]
  const [comment, setComment] = useState("")
  const decide = async () => {
    const body = verb === "urgent" ? { reason: comment } : { comment }
    const next = await post<ChangeRequest>(apiPath("decisions", request.id, verb), body)
    return describeActionResult(verb, request, next)
  }
  return (
    <ConfirmDialog
      title={`${title}: ${titleOf(request)}`}
      button={button}
      isSafe={verb === "agree"}
      work={decide}
      onClose={onClose}
    >
      <p>{verb === "agree" && request.send_again ? RESUBMIT_HINT : about}</p>
      <TextArea
        label={verb === "urgent" ? "Reason" : "Comment"}
        text={comment}
        onText={setComment}
        rows={2}
        required={verb === "urgent"}
      />
    </ConfirmDialog>
  )
}
