/** Lists the handlers of a code workflow, each with a button that opens its form. */

import { useState } from "react"
import type { Definition } from "../../../api"
import { type Handler, messageHandlersOf } from "../../../code/handlers"
import { usePermission } from "../../../session"
import { HandlerDialog } from "./HandlerDialog"

const VERBS = { query: "Run", update: "Send", signal: "Send" }

export default function Handlers({
  id,
  definition,
  isLive,
}: {
  id: string
  definition?: Definition
  isLive: boolean
}) {
  const [chosen, setChosen] = useState<Handler>()
  const maySend = usePermission("executions:operate") && isLive
  return (
    <>
      <ul className="message-handlers">
        {messageHandlersOf(definition).map((handler) => (
          <li key={handler.name}>
            <span>
              <code>{`${handler.name}(${handler.parameter})`}</code>{" "}
              <span className="tag">{handler.kind}</span>{" "}
              <span className="hint">{handler.description.split("\n")[0]}</span>
            </span>
            {(handler.kind === "query" || maySend) && (
              <button
                aria-label={`${VERBS[handler.kind]} ${handler.name}`}
                onClick={() => setChosen(handler)}
              >
                {VERBS[handler.kind]}…
              </button>
            )}
          </li>
        ))}
      </ul>
      {chosen && <HandlerDialog id={id} handler={chosen} onClose={() => setChosen(undefined)} />}
    </>
  )
}
