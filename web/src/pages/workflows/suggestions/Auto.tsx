/** Whether the cluster tries by itself what cannot change a result. */

import { useState } from "react"
import { at, send } from "../../../api"
import { moment } from "../../../format"
import { attempt, coded, Dialog } from "../../../parts/basics"
import { Form } from "../../../parts/Form"
import { nameOf, useMay } from "../../../session"
import type { Suggested } from "./shapes"
import { named } from "./wording"

export function Auto({
  of: { id, auto, suggestions, trying },
  onDone,
}: {
  of: Suggested
  onDone: () => void
}) {
  const [isAsking, setAsking] = useState(false)
  const may = useMay("workflows:write")
  const put = (on: boolean) => send("PUT", at("workflows", id, "suggestions", "auto"), { on }).then(onDone)
  const by = auto.on && auto.by && `by ${nameOf(auto.by)}${auto.until ? `, until ${moment(auto.until)}` : ""}`
  if (!may) return <p className="hint">Auto is {auto.on ? `on${by && `, ${by}`}` : "off"}.</p>
  const taken = suggestions.filter(({ state, needs_person }) => state === "open" && !needs_person)
  const off = trying ? "Auto is off; what is being tried goes on" : "Auto is off"
  return (
    <div className="line">
      <button
        className="quiet switch"
        role="switch"
        title="Whether the cluster tries by itself what cannot change a result"
        aria-checked={auto.on}
        onClick={() => (auto.on ? void attempt(off, () => put(false)) : setAsking(true))}
      >
        <i aria-hidden="true" /> Auto
      </button>
      {by && <small>{by}</small>}
      {isAsking && (
        <Dialog title={`Optimize ${id} by itself`} onClose={() => setAsking(false)}>
          <Form work={() => put(true).then(() => "Auto is on")} onDone={() => setAsking(false)}>
            <p>
              The cluster tries what cannot change a result: retries, timeouts, hedging, sizes, placement and
              concurrency. Each is a release with your rights, which turns back unless it keeps its promise.
              All else waits for a person.
            </p>
            {auto.refused ? (
              <p className="note wait">It cannot be switched on: {coded(auto.refused)}</p>
            ) : (
              <p>
                {taken.length
                  ? `Of the open ones it may try ${named(taken.map(({ number }) => number))}.`
                  : "At present there is nothing that it may try."}
              </p>
            )}
            <footer>
              <button className="primary" disabled={!!auto.refused}>
                Switch it on
              </button>
            </footer>
          </Form>
        </Dialog>
      )}
    </div>
  )
}
