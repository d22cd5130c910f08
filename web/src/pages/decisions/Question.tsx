/** One question of an execution: what it is about, the form to answer it, and what has become of it. */

import { useEffect, useRef } from "react"
import { at, type Execution } from "../../api"
import { ago, fullMoment, moment } from "../../format"
import { isStored } from "../../json"
import { useNow, useQuery } from "../../live"
import { Masked } from "../../masks/Masked"
import { ShowButton, Showing, useReader } from "../../masks/Showing"
import { coded, Empty, ExecutionId, Fact, ProblemNote, StatusMark } from "../../parts/basics"
import { StoredAt } from "../../parts/JsonView"
import { go, href, useRoute } from "../../route"
import { nameOf } from "../../session"
import { AnswerForm } from "./AnswerForm"
import { renew, useLatest } from "./latest"
import { RequestMark } from "./Marks"
import { fieldsOf, headingOf, itemOf, leftOf, type Question, verdictOf } from "./questions"
import { idOf, placeOf } from "./requests"
import { Shown } from "./Shown"
import { Talk } from "./Talk"
import "./question.css"

interface QuestionProps {
  execution: string
  step: string
}

export function QuestionPage(props: QuestionProps) {
  return (
    <Showing key={useRoute().query.get("path")}>
      <Asked {...props} />
    </Showing>
  )
}

function Asked({ execution, step }: QuestionProps) {
  const { query } = useRoute()
  const path = query.get("path")
  const address = at("executions", execution, "questions", step)
  const { data, error, reload } = useQuery<Question>(
    path ? `${address}?${new URLSearchParams({ path })}` : address,
    { gap_ms: 1000, by: useReader().get },
  )
  if (!data || error?.status === 404)
    return error?.status === 404 ? (
      <Empty title={data ? "This question waits for you no more" : "There is no such question"}>
        {coded(error.message)}. <a href={href(["decisions"])}>All decisions</a>
      </Empty>
    ) : (
      <ProblemNote problem={error} />
    )
  const isOpen = data.status === "waiting"
  const storedAt = (name: string) =>
    `${address}/payloads/${encodeURIComponent(name)}?${new URLSearchParams({ format: "plain", ...(path && { path }) })}`
  const changed = () => {
    reload()
    void renew()
  }
  const answered = () => {
    changed()
    const from = query.get("from")
    if (from === "execution") go(["executions", data.execution])
    else if (from?.startsWith("#/editor")) location.hash = from
  }
  return (
    <StoredAt value={storedAt}>
      <div className="page asking" key={path}>
        <Heading question={data} />
        <ProblemNote problem={error} />
        <Facts question={data} />
        {!isOpen && <Outcome question={data} />}
        {typeof data.text === "string" && data.text && (
          <p className="prose">
            <Masked text={data.text} />
          </p>
        )}
        {isStored(data.text) && <Shown values={[{ name: "Text", value: data.text }]} />}
        <Shown values={data.show} label="What it is about" />
        <Talk question={data} onChange={changed} />
        {isOpen && <Decisions question={data} />}
        {!isOpen ? (
          <Onward question={data} />
        ) : data.may_answer ? (
          <AnswerForm question={data} onDone={answered} />
        ) : (
          <p className="note">You cannot answer it: {coded(data.why_not ?? "others decide")}.</p>
        )}
      </div>
    </StoredAt>
  )
}

/** Whoever works by keys, or listens, goes on from here when the page has come and when its form has gone. */
function Heading({ question }: { question: Question }) {
  const { status, may_answer: mayAnswer } = question
  const heading = useRef<HTMLHeadingElement>(null)
  useEffect(() => heading.current?.focus(), [status, mayAnswer])
  return (
    <header>
      <div className="line">
        <a className="crumb" href={href(["decisions"])}>
          Decisions
        </a>
        {status === "waiting" && (
          <RequestMark status="waiting" text={mayAnswer ? "waits for you" : "waiting"} />
        )}
        {status === "decided" && <RequestMark status="done" text="decided" />}
        {status === "timed_out" && <RequestMark status="expired" text="time is over" />}
        {status === "ended" && <RequestMark status="withdrawn" text="over" />}
        <ShowButton />
      </div>
      <h1 ref={heading} tabIndex={-1}>
        <Masked text={headingOf(question)} />
      </h1>
    </header>
  )
}

function Facts({ question }: { question: Question }) {
  const { execution, workflow_id: workflow, step, path, since, until, approvers, needed, status } = question
  const now = useNow(5000)
  const who = needed > 1 ? `${needed} ${approvers.length ? `of ${approvers.join(", ")}` : "people"}` : ""
  return (
    <dl className="facts">
      {since && (
        <Fact name="Asked">
          <span title={fullMoment(since)}>{ago(since, now)}</span>
        </Fact>
      )}
      {until && status === "waiting" && (
        <Fact name="Waits until">
          <span title={fullMoment(until)}>
            {moment(until)} <em>{leftOf(until, now)}</em>
          </span>
        </Fact>
      )}
      {(who || !!approvers.length) && <Fact name="Who decides">{who || approvers.join(" or ")}</Fact>}
      <Fact name="Execution">
        {workflow} <ExecutionId id={execution} href={href(["executions", execution], { step })} />
        <em>{itemOf(path)}</em>
      </Fact>
    </dl>
  )
}

/** Who has said what. */
function Decisions({ question }: { question: Question }) {
  const fields = fieldsOf(question)
  return question.decisions.map(({ by, at: time, answer }, place) => (
    <section key={place} className="card" aria-label={`Answer of ${nameOf(by)}`}>
      <header>
        <h2 title={by}>
          {nameOf(by)} {verdictOf(answer)}
        </h2>
        {time && <small title={fullMoment(time)}>{moment(time)}</small>}
      </header>
      <Shown
        values={fields.flatMap(({ name, title = name }) =>
          (answer[name] ?? "") === "" ? [] : [{ name: title, value: answer[name] }],
        )}
      />
    </section>
  ))
}

const ENDS = {
  waiting: "",
  decided: "",
  timed_out: "Nobody decided in time.",
  ended: "It waits for no answer any more.",
}

/** Who has decided what, and how its execution stands. */
function Outcome({ question }: { question: Question }) {
  const { data: execution } = useQuery<Execution>(at("executions", question.execution), { gap_ms: 1000 })
  return (
    <>
      <Decisions question={question} />
      <p className="line" role="status">
        {ENDS[question.status]}
        {execution && (
          <>
            <a href={href(["executions", execution.id], { step: question.step })}>Its execution</a>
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

/** To what else waits: first that which has for the longest time. */
function Onward({ question }: { question: Question }) {
  const own = idOf({ ...question, execution_id: question.execution })
  const next = useLatest()?.approvals.findLast((one) => idOf(one) !== own)
  return (
    <footer className="choices">
      <a className="button" href={href(["decisions"])}>
        All decisions
      </a>
      {next && (
        <a className="button primary" href={href(...placeOf(next))}>
          Next question
        </a>
      )}
    </footer>
  )
}
