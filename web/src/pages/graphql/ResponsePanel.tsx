/** Shows a GraphQL response: its errors with advice, and its data as a tree. */

import { ChevronRight } from "lucide-react"
import { memo, useState } from "react"
import { type Json, Problem } from "../../api"
import { brief, bytes, count, duration, formatTime, pluralize } from "../../format"
import { Masked } from "../../masks/Masked"
import { renderInlineCode, Empty, More, ProblemNote } from "../../components/basics"
import { JsonView } from "../../components/JsonView"
import { href } from "../../route"
import type { EditorHandle } from "./GraphQLEditor"
import type { ResponseError } from "./requests"
import type { Message, Run } from "./useRun"

const ERRORS_MAX = 20
/** A longer response starts with only its top levels expanded. */
const OPEN_CHARACTERS_MAX = 200_000

type GoTo = EditorHandle["goTo"]

export function ResponsePanel({ run, goTo }: { run: Run | undefined; goTo: GoTo }) {
  if (!run)
    return (
      <Empty title="No response yet">
        Choose an example or write a query. Press <kbd>Ctrl Space</kbd> for suggestions and{" "}
        <kbd>Ctrl Enter</kbd> to run it.
      </Empty>
    )
  const { request, messages, state } = run
  const isRefused = state === "done" && messages.length === 1 && !messages[0].response.data
  return (
    <>
      <RunStats run={run} />
      <ProblemNote problem={run.problem} />
      {state === "stopped" && request.kind === "mutation" && (
        <p className="note wait">
          Stopped waiting for the response. The mutation may still have been applied.
        </p>
      )}
      {request.kind === "subscription" && !isRefused ? (
        <ol className="stream" key={run.id}>
          {messages.map((message, place) => (
            <MessageRow key={message.number} message={message} isNewest={place === 0} goTo={goTo} />
          ))}
        </ol>
      ) : (
        messages[0] && <Content key={run.id} message={messages[0]} name="the response" goTo={goTo} />
      )}
    </>
  )
}

function stateOf({ state, request, messages: [newest], problem }: Run): [tone: string, text: string] {
  if (state === "asking") return ["running", "running"]
  if (state === "live") return ["running", "live"]
  if (state === "broken") return ["waiting", "reconnecting"]
  if (state === "stopped") return ["cancelled", "stopped"]
  if (problem || (newest && !newest.response.data)) return ["failed", "failed"]
  if (request.kind === "subscription") return ["completed", "complete"]
  return newest.response.errors?.length ? ["waiting", "completed with errors"] : ["completed", "succeeded"]
}

function RunStats({ run }: { run: Run }) {
  const [tone, text] = stateOf(run)
  const [newest] = run.messages
  const cost = newest?.response.extensions?.cost
  const figures = !newest
    ? []
    : run.request.kind !== "subscription"
      ? [duration(newest.at - run.startedAt), bytes(newest.characters)]
      : newest.number > run.messages.length
        ? [`the last ${count(run.messages.length)} of ${pluralize(newest.number, "message")}`]
        : [pluralize(newest.number, "message")]
  return (
    <div className="line figures">
      <span className={`status is-${tone}`} role="status">
        <i aria-hidden="true" />
        {text}
      </span>
      {figures.map((figure, place) => (
        <span key={place}>{figure}</span>
      ))}
      {cost !== undefined && (
        <span title="The maximum number of objects that this request can return">cost {count(cost)}</span>
      )}
    </div>
  )
}

/** Summarize a subscription message, omitting the name of its single root field, the cursor and empty values. */
function summarizeMessage(data: Json | undefined): string {
  const [value] = Object.values(data ?? {}) as Json[]
  if (typeof value !== "object" || value === null || Array.isArray(value)) return brief(value, 160)
  const entries = Object.entries(value).filter(
    ([name, part]) => name !== "cursor" && part !== null && part !== false && part !== "",
  )
  const parts = entries.flatMap(([name, part]) =>
    !Array.isArray(part) ? `${name}: ${brief(part)}` : part.length ? `${name}: ${count(part.length)}` : [],
  )
  return parts.join(", ") || "no changes"
}

/** A subscription message. Only the newest is expanded, except for rows that the user has interacted with. */
const MessageRow = memo(
  ({ message, isNewest, goTo }: { message: Message; isNewest: boolean; goTo: GoTo }) => {
    const [chosen, setChosen] = useState<boolean>()
    const isOpen = chosen ?? isNewest
    const { data, errors } = message.response
    return (
      <li>
        <button className="quiet" aria-expanded={isOpen} onClick={() => setChosen(!isOpen)}>
          <ChevronRight size={13} aria-hidden="true" />
          <small>{count(message.number)}</small>
          <small>{formatTime(message.at)}</small>
          <span className={errors?.length ? "bad" : ""}>
            {errors?.[0]?.message ?? summarizeMessage(data)}
          </span>
        </button>
        {isOpen && (
          <div onPointerDown={() => setChosen(true)} onFocus={() => setChosen(true)}>
            <Content message={message} name={`message ${message.number}`} goTo={goTo} />
          </div>
        )}
      </li>
    )
  },
)

const Content = memo(({ message, name, goTo }: { message: Message; name: string; goTo: GoTo }) => {
  const { data, errors = [] } = message.response
  // Group identical errors, because a forbidden field produces one for every row of a list.
  const groups = new Map<string, { error: ResponseError; times: number }>()
  for (const error of errors) {
    const key = JSON.stringify([error.message, error.locations])
    const group = groups.get(key) ?? { error, times: 0 }
    groups.set(key, { ...group, times: group.times + 1 })
  }
  return (
    <>
      {[...groups].slice(0, ERRORS_MAX).map(([key, group]) => (
        <ErrorNote key={key} {...group} goTo={goTo} />
      ))}
      <More left={groups.size - ERRORS_MAX} of="error" />
      {data && <JsonView value={data} name={name} open={message.characters > OPEN_CHARACTERS_MAX ? 3 : 16} />}
    </>
  )
})

function ErrorNote({ error, times, goTo }: { error: ResponseError; times: number; goTo: GoTo }) {
  const { code = "", what_to_do: advice, request, request_id: id, problems = [] } = error.extensions ?? {}
  const [place] = error.locations ?? []
  const problem = new Problem(401, code, error.message, advice)
  if (problem.wantsFreshLogin) return <ProblemNote problem={problem} />
  const others = problems.filter(({ message }) => !error.message.includes(message))
  return (
    <div className={request ? "note wait" : "note bad"} role="alert">
      <strong>
        <Masked text={error.message} />
      </strong>
      <p>
        {advice && renderInlineCode(advice)}{" "}
        {request && <a href={href(["approvals", request])}>Request {request}</a>}
      </p>
      {others.slice(0, ERRORS_MAX).map(({ path, message }, index) => (
        <p key={index}>{message.includes(path) ? message : `${path}: ${message}`}</p>
      ))}
      <small className="line">
        {place && (
          <button className="link" onClick={() => goTo(place.line, place.column)}>
            Line {place.line}
          </button>
        )}
        {code && <code>{code}</code>}
        {error.path && (
          <span>
            at <code>{error.path.join(".")}</code>
            {times > 1 && ` and ${pluralize(times - 1, "other path")}`}
          </span>
        )}
        {id && <span title="Use this ID to find the request in the node's log">Request ID {id}</span>}
      </small>
    </div>
  )
}
