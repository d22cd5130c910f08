/** What came of earlier suggestions, and how often each kind has kept its promises. */

import { useState } from "react"
import { fullMoment, moment, words } from "../../../format"
import { href } from "../../../route"
import { nameOf } from "../../../session"
import type { Outcome, Suggested } from "./shapes"
import { promised, shown, toldRecord } from "./wording"

const AT_FIRST = 10

/** Each with its words, and the state whose colour it has. */
const ENDS: Record<string, [string, string] | undefined> = {
  kept: ["kept", "completed"],
  broken: ["promise broken", "failed"],
  worse: ["did worse", "failed"],
  turned_back: ["turned back", "failed"],
  unproven: ["live, unproven", "suspect"],
}

export function Earlier({ of: { id, outcomes, kinds } }: { of: Suggested }) {
  const [isAll, setAll] = useState(false)
  const tried = kinds.filter(({ tried }) => tried)
  if (!outcomes.length && !tried.length) return null
  return (
    <section className="card" aria-label="Earlier suggestions">
      <h2>What earlier ones have brought</h2>
      {outcomes.length ? (
        <ol className="outcomes">
          {(isAll ? outcomes : outcomes.slice(0, AT_FIRST)).map((one) => (
            <Line key={`${one.number} ${one.at}`} id={id} one={one} />
          ))}
        </ol>
      ) : (
        <p className="hint">None of this workflow has been tried or declined.</p>
      )}
      {outcomes.length > AT_FIRST && (
        <p>
          <button className="link" onClick={() => setAll(!isAll)}>
            {isAll ? "Only the newest" : `All ${outcomes.length}`}
          </button>
        </p>
      )}
      {tried.length > 0 && (
        <p className="line">
          <small>In all workflows:</small>
          {tried.map((one) => (
            <span key={one.kind} className="tag">
              {words(one.kind)}: {toldRecord(one)}
              {one.is_hidden && ", suggested no more"}
            </span>
          ))}
        </p>
      )}
    </section>
  )
}

function Line({ id, one }: { id: string; one: Outcome }) {
  const [said, look] = ENDS[one.outcome] ?? [words(one.outcome), "cancelled"]
  const isWritten = one.outcome === "declined" // by a person: no marks in it mean anything
  return (
    <li>
      <span className={`status is-${look}`}>
        <i aria-hidden="true" />
        {said}
      </span>
      <div>
        <span className="figure hint">{one.number}</span> <span className="strong">{shown(one.title)}</span>
        {one.text && <p>{isWritten ? `“${one.text}”` : shown(one.text)}</p>}
        <p className="hint">Promised: {promised(one.promised)}</p>
      </div>
      <small>
        {!!one.version && (
          <>
            <a href={href(["workflows", id], { version: `${one.version}` })}>version {one.version}</a>,{" "}
          </>
        )}
        <time title={fullMoment(one.at)}>{moment(one.at)}</time>
        {one.by && ` by ${nameOf(one.by)}`}
      </small>
    </li>
  )
}
