/** One change that others have to agree to: what it would do, who has agreed, and the buttons to decide. */

import { Check, X } from "lucide-react"
import { useMemo, useState } from "react"
import { at, type Definition, type Json, post } from "../../api"
import { brief, fullMoment, moment, several } from "../../format"
import { Canvas } from "../../graph/Canvas"
import { useQuery } from "../../live"
import { Masked } from "../../masks/Masked"
import { ShowButton, useReader } from "../../masks/Showing"
import { askedIn } from "../../parts/again"
import { Dialog, Empty, ExecutionId, Fact, Fold, ProblemNote } from "../../parts/basics"
import { Changes, TextChanges } from "../../parts/Changes"
import { difference, edgeKey, fields, lookOf, told } from "../../parts/difference"
import { Form } from "../../parts/Form"
import { JsonView } from "../../parts/JsonView"
import { TextArea } from "../../parts/TextArea"
import { href } from "../../route"
import { nameOf, useSession } from "../../session"
import { renew } from "./latest"
import { RequestMark } from "./Marks"
import {
  contentOf,
  executionOf,
  isToSend,
  type LabelMove,
  type Request,
  saidOf,
  titleOf,
  type Verb,
} from "./requests"

export function RequestPage({ id }: { id: string }) {
  const { data: request, error, reload } = useQuery<Request>(at("decisions", id), { by: useReader().get })
  const { who } = useSession()
  const [verb, setVerb] = useState<Verb>()
  if (!request)
    return error?.status === 404 ? (
      <Empty title={`There is no request ${id}`}>
        <a href={href(["decisions"])}>All decisions</a>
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
          <a className="crumb" href={href(["decisions"])}>
            Decisions
          </a>
          <h1>{titleOf(request)}</h1>
          <RequestMark status={request.status} />
        </div>
        {isWaiting && (
          <div className="actions">
            <ShowButton />
            {isOwn && !request.urgent && <button onClick={() => setVerb("urgent")}>It is urgent…</button>}
            {isOwn && <button onClick={() => setVerb("withdraw")}>Withdraw…</button>}
            {request.may_agree && (
              <>
                <button className="danger" onClick={() => setVerb("refuse")}>
                  <X size={14} aria-hidden="true" /> Refuse…
                </button>
                <button className="primary" onClick={() => setVerb("agree")}>
                  <Check size={14} aria-hidden="true" /> Agree…
                </button>
              </>
            )}
          </div>
        )}
      </header>
      <ProblemNote problem={error} />
      <SendAgain request={request} />
      {request.urgent && !isToSend(request) && (
        <p className="note bad">
          It was done before anybody had agreed: “{request.urgent}”.
          {isWaiting && " It still needs the agreement."}
        </p>
      )}
      {isWaiting && !request.may_agree && !isOwn && request.why_not && (
        <p className="note">You cannot agree: {request.why_not}.</p>
      )}
      <dl className="facts">
        <Fact name="Request">{request.id}</Fact>
        <Fact name="Asked for by">
          <span title={request.by}>{nameOf(request.by)}</span>
        </Fact>
        <Fact name="Asked">{moment(request.at)}</Fact>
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
          <Fact name={request.urgent ? "Agreement due" : "Waits until"}>{moment(request.until)}</Fact>
        )}
        {request.ended_at && <Fact name="Over since">{moment(request.ended_at)}</Fact>}
        {request.outcome && <Fact name="Outcome">{request.outcome}</Fact>}
      </dl>
      <Agreements request={request} />
      <Content request={request} />
      {verb && (
        <DecideDialog
          request={request}
          verb={verb}
          onDone={() => {
            reload()
            void renew()
          }}
          onClose={() => setVerb(undefined)}
        />
      )}
    </div>
  )
}

/** Pages whose form makes a token, by the path of its call. */
const FORMS: Record<string, string> = { "/v1/access/tokens": "access", "/v1/cluster/tokens": "cluster" }

/** What is left to do for a call that the cluster does not carry out. */
function SendAgain({ request }: { request: Request }) {
  const { who } = useSession()
  const isOwn = request.by === who.subject
  const form = FORMS[request.request?.path ?? ""]
  if (isToSend(request))
    return (
      <p className="note wait to-send" role="status">
        <span>
          <strong>{request.urgent ? "It may go first" : "All have agreed"}, and it is not done yet.</strong>{" "}
          {isOwn ? "Send" : `${nameOf(request.by)} has to send`} the same call again, within a day: it goes
          through once.
        </span>
        {isOwn && form && !!askedIn(request.id) && (
          <a className="button primary" href={href([form], { again: request.id })}>
            Send it again…
          </a>
        )}
      </p>
    )
  if (!request.send_again || request.status !== "waiting" || request.urgent) return null
  return (
    <p className="note">
      The cluster does not carry out this call by itself. Once all have agreed,{" "}
      {isOwn ? "you send" : `${nameOf(request.by)} sends`} the same call again.
    </p>
  )
}

function Agreements({ request }: { request: Request }) {
  const { asked, agreed, waits_for: missing, status } = request
  return (
    <section aria-label="Agreements" className="scroll">
      <table className="plain">
        <tbody>
          {agreed.map(({ by, comment, at: time }, place) => (
            <tr key={place}>
              <td>
                <RequestMark status="done" text="agreed" />
              </td>
              <th scope="row" title={by}>
                {nameOf(by)}
              </th>
              <td>{comment}</td>
              <td title={fullMoment(time)}>{moment(time)}</td>
            </tr>
          ))}
          {[...new Set(missing)].map((whom) => (
            <tr key={whom}>
              <td>
                <RequestMark status={status === "waiting" ? "waiting" : "withdrawn"} text="missing" />
              </td>
              <th scope="row">{whom}</th>
              <td colSpan={2} className="hint">
                {asked
                  .filter(({ who }) => whom.endsWith(` of ${who}`))
                  .map(({ rule }) => `rule ${rule}`)
                  .join(", ")}
              </td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  )
}

function Content({ request }: { request: Request }) {
  // Each answer is another object, and a graph that is drawn anew forgets where one looked.
  const text = JSON.stringify([request.request, request.before])
  const content = useMemo(() => contentOf(request), [text])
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
          <h3>What would change</h3>
          <TextChanges before={content.before} after={content.after} />
        </section>
      )}
      {content.kind === "fields" && <FieldChanges {...content} />}
      {content.kind === "gone" && (
        <Fold title="What would be gone" open>
          <JsonView value={content.before} name="what there is" />
        </Fold>
      )}
      <Fold title="The call, as it was sent" open={content.kind === "other"}>
        <p className="mono sent">
          {method} {path}
        </p>
        {body !== null && <JsonView value={body} name="body" open={3} />}
      </Fold>
      {request.answer && (
        <Fold title={`What it answered: ${request.answer.status}`}>
          <JsonView value={request.answer.body} name="answer" />
        </Fold>
      )}
    </>
  )
}

function FieldChanges({ before, after }: { before: Json; after: Json }) {
  const changes = fields(before, after, "", "", new Set())
  return (
    <section aria-label="Changes" className="scroll fields-changed">
      <h3>What would change: {changes.length ? several(changes.length, "field") : "nothing"}</h3>
      {!!changes.length && (
        <table className="plain">
          <thead>
            <tr>
              <th scope="col">Field</th>
              <th scope="col">Now</th>
              <th scope="col">Then</th>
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
  const changed = useMemo(() => difference(before, after), [before, after])
  return (
    <section aria-label="Changes">
      <h3>What would change: {told(changed)}</h3>
      <Changes of={changed} />
      <div className="canvas compared">
        <Canvas
          definition={changed.union}
          chosen={undefined}
          onChoose={() => {}}
          look={(step) => lookOf(changed, step)}
          edgeClass={(edge) => changed.edges.get(edgeKey(edge)) ?? ""}
        />
      </div>
    </section>
  )
}

const VERBS: Record<Verb, { title: string; about: string; button: string }> = {
  agree: {
    title: "Agree to",
    about: "When nobody else is missing, it is done at once, as the one who asked for it.",
    button: "Agree",
  },
  refuse: { title: "Refuse", about: "It is not done. Who asked for it sees your comment.", button: "Refuse" },
  urgent: {
    title: "Do it at once",
    about:
      "Some rules let what is urgent go first. The agreement is due within a day then, and every admin sees that it is missing.",
    button: "Do it at once",
  },
  withdraw: { title: "Withdraw", about: "It is not done, and nobody is asked any more.", button: "Withdraw" },
}

const AGREE_ONLY = "When nobody else is missing, whoever asked for it may send it again, once."

interface DecideProps {
  request: Request
  verb: Verb
  onDone: () => void
  onClose: () => void
}

function DecideDialog({ request, verb, onDone, onClose }: DecideProps) {
  const { title, about, button } = VERBS[verb]
  const [comment, setComment] = useState("")
  const decide = async () => {
    const body = verb === "urgent" ? { reason: comment } : { comment }
    const next = await post<Request>(at("decisions", request.id, verb), body)
    onDone()
    return saidOf(verb, request, next)
  }
  return (
    <Dialog title={`${title}: ${titleOf(request)}`} onClose={onClose}>
      <Form work={decide} onDone={onClose}>
        <p>{verb === "agree" && request.send_again ? AGREE_ONLY : about}</p>
        <TextArea
          label={verb === "urgent" ? "Why it cannot wait" : "Comment"}
          text={comment}
          onText={setComment}
          rows={2}
          required={verb === "urgent"}
        />
        <footer>
          <button className={verb === "agree" ? "primary" : "danger"}>{button}</button>
        </footer>
      </Form>
    </Dialog>
  )
}
