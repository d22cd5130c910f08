/** The switch that lets the cluster automatically try suggestions that cannot change a result. */

import { useState } from "react"
import { apiPath, send } from "../../../api"
import { formatTime } from "../../../format"
import { runWithToast, renderInlineCode, Dialog } from "../../../components/basics"
import { Form } from "../../../components/Form"
import { nameOf, usePermission } from "../../../session"
import type { OptimizerState } from "./types"
import { nameSuggestions } from "./descriptions"

export function AutoOptimizeSwitch({
  of: { id, auto, suggestions, trying },
  onDone,
}: {
  of: OptimizerState
  onDone: () => void
}) {
  const [isConfirming, setConfirming] = useState(false)
  const canWrite = usePermission("workflows:write")
  const put = (on: boolean) =>
    send("PUT", apiPath("workflows", id, "suggestions", "auto"), { on }).then(onDone)
  const by =
    auto.on && auto.by && `by ${nameOf(auto.by)}${auto.until ? `, until ${formatTime(auto.until)}` : ""}`
  if (!canWrite) return <p className="hint">Auto is {auto.on ? `on${by && `, ${by}`}` : "off"}.</p>
  const eligible = suggestions.filter(({ state, needs_person }) => state === "open" && !needs_person)
  const off = trying ? "Auto is off; what is being tried goes on" : "Auto is off"
  return (
    <div className="line">
      <button
        className="quiet switch"
        role="switch"
        title="Whether the cluster tries by itself what cannot change a result"
        aria-checked={auto.on}
        onClick={() => (auto.on ? void runWithToast(off, () => put(false)) : setConfirming(true))}
      >
        <i aria-hidden="true" /> Auto
      </button>
      {by && <small>{by}</small>}
      {isConfirming && (
        <Dialog title={`Optimize ${id} by itself`} onClose={() => setConfirming(false)}>
          <Form work={() => put(true).then(() => "Auto is on")} onDone={() => setConfirming(false)}>
            <p>
              The cluster tries what cannot change a result: retries, timeouts, hedging, sizes, placement and
              concurrency. Each is a release with your rights, which turns back unless it keeps its promise.
              All else waits for a person.
            </p>
            {auto.refused ? (
              <p className="note wait">It cannot be switched on: {renderInlineCode(auto.refused)}</p>
            ) : (
              <p>
                {eligible.length
                  ? `Of the open ones it may try ${nameSuggestions(eligible.map(({ number }) => number))}.`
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
