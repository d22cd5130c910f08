/** Lists the actions that access policies denied to a step, and how to permit them. */

import { formatUtcTime, formatTime } from "../../format"
import { CopyButton, More } from "../../components/basics"
import { href } from "../../route"
import { IfPermitted } from "../../session"

export interface AccessDenial {
  step: string
  attempt: number
  time: string
  text: string
  action: string
  thing: string
  rules: string[]
  to_change: string
}

const SHOWN_MAX = 20

/** Return the denial message without the step's name, for places that already show the name. */
export const describeDenial = ({ text }: AccessDenial) => text.replace(/^step .*? (?=may not )/s, "")

export function AccessDenials({ refusals }: { refusals: AccessDenial[] }) {
  if (!refusals.length) return null
  return (
    <section aria-label="Access denials">
      <ol className="failures">
        {refusals.slice(0, SHOWN_MAX).map((refusal) => (
          <li key={refusal.text}>
            <time title={formatUtcTime(refusal.time)}>{formatTime(refusal.time)}</time> attempt{" "}
            {refusal.attempt}, access denied
            <p>This step {describeDenial(refusal)}</p>
            <Remedy refusal={refusal} />
          </li>
        ))}
      </ol>
      <More left={refusals.length - SHOWN_MAX} of="denial" />
    </section>
  )
}

function Remedy({ refusal: { to_change, rules } }: { refusal: AccessDenial }) {
  const [, words, rule] = /^(add .*?): (permit \(.*)$/s.exec(to_change) ?? []
  const toRules = (
    <IfPermitted may="access:manage">
      <a className="button" href={href(["access"], { tab: "rules" })}>
        View policies
      </a>
    </IfPermitted>
  )
  if (rules.length)
    return <div className="line">A forbid policy overrides all permit policies. {toRules}</div>
  if (!rule) return <div>{to_change}</div>
  return (
    <>
      <div>To allow this, {words}:</div>
      <div className="remedy">
        <code>{rule}</code>
        <CopyButton text={rule} label="Copy policy" />
      </div>
      {toRules}
    </>
  )
}
