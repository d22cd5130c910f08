/** How a request stands, how many wait for whoever looks, and what was done without an agreement. */

import { both } from "../../api"
import { count, moment, several } from "../../format"
import { href } from "../../route"
import { nameOf, useMay, useSession } from "../../session"
import { useLatest } from "./latest"
import { isUnagreed, type State, titleOf, waitingIn } from "./requests"

const LOOKS: Record<State, string> = {
  waiting: "waiting",
  agreed: "running",
  done: "completed",
  refused: "failed",
  withdrawn: "cancelled",
  expired: "cancelled",
  void: "failed",
}

export const RequestMark = ({ status, text = status }: { status: State; text?: string }) => (
  <span className={`status is-${LOOKS[status]}`}>
    <i aria-hidden="true" />
    {text}
  </span>
)

/** Beside the title of the page, in the navigation. */
export function WaitingCount() {
  const latest = useLatest()
  const { who } = useSession()
  const waiting = latest && waitingIn(latest, who.subject)
  if (!waiting) return null
  return (
    <b className="waiting" title={`${several(waiting, "decision")} for you`}>
      {count(waiting)}
      <span className="unseen"> for you</span>
    </b>
  )
}

/** Above every page of those who manage access. */
export function Unagreed() {
  return useMay("access:manage") ? <Alarm /> : null
}

function Alarm() {
  const found = useLatest()?.decisions.filter(isUnagreed) ?? []
  if (!found.length) return null
  const [first] = found
  return (
    <p className="alarm" role="alert">
      <span>
        <strong>Done without an agreement:</strong> {titleOf(first)}, by {nameOf(first.by)}: “{first.urgent}”.
        It still needs that of {both(first.waits_for)}, until {moment(first.until)}.
      </span>{" "}
      <a href={href(["decisions", first.id])}>Request {first.id}</a>
      {found.length > 1 && <a href={href(["decisions"])}>{count(found.length - 1)} more</a>}
    </p>
  )
}
