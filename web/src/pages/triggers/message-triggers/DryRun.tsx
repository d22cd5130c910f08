/** Previews the runs that the next messages would start, without starting or acknowledging anything. */

import { useEffect, useRef, useState } from "react"
import { apiPath, post, type Problem } from "../../../api"
import { brief } from "../../../format"
import { renderInlineCode, Collapsible, ProblemNote } from "../../../components/basics"
import { JsonView } from "../../../components/JsonView"
import type { ScheduleDefinition } from "../schedules/types"
import type { PeekedMessage } from "./types"
import "../../../packages/packages.css"

interface DryRunProps {
  name: string
  /** An unsaved definition, which is tested on a click. If omitted, the saved definition is tested immediately. */
  definition?: ScheduleDefinition
  onRefused?: (problem: Problem) => void
}

interface DryRunResult {
  /** The serialized definition that was tested. */
  of?: string
  from?: string
  items?: PeekedMessage[]
  problem?: Problem
}

export function DryRun({ name, definition, onRefused }: DryRunProps) {
  const [found, setFound] = useState<DryRunResult>()
  const [isBusy, setBusy] = useState(false)
  const button = useRef<HTMLButtonElement>(null)
  const of = JSON.stringify(definition)
  const run = async (from?: string) => {
    if (isBusy || button.current?.form?.reportValidity() === false) return
    setBusy(true)
    try {
      const { items } = await post<{ items: PeekedMessage[] }>(apiPath("schedules", name, "dry-run"), {
        definition,
        at: from,
      })
      setFound({ of, from, items })
    } catch (error) {
      setFound({ of, problem: error as Problem })
      onRefused?.(error as Problem)
    }
    setBusy(false)
  }
  useEffect(() => {
    if (!definition) void run()
  }, [])
  const { items, from, problem } = found ?? {}
  return (
    <div className="dry-run">
      <p className="hint">Previews the next ten messages. No execution starts, and no message is consumed.</p>
      <div className="line">
        <button ref={button} type="button" onClick={() => void run()}>
          {definition ? "Dry run" : "Refresh"}
        </button>
        <em role="status">
          {isBusy
            ? "Reading…"
            : found && found.of !== of
              ? "The form has changed since this dry run."
              : items?.length === 0
                ? "No messages are waiting."
                : from && "Showing the earliest messages."}
        </em>
        {!isBusy && items?.length === 0 && !from && (
          <button type="button" className="link" onClick={() => void run("earliest")}>
            Show earliest messages
          </button>
        )}
      </div>
      <ProblemNote problem={problem} />
      <div>
        {items?.map(({ partition, position, event, inputs, refused, withheld }, place) => (
          <Collapsible
            key={place}
            open={!place}
            title={
              <>
                <span className={`status is-${refused ? "failed" : "completed"}`}>
                  <i aria-hidden="true" />
                  {refused ? "rejected" : "would start"}
                </span>
                <small className="folded">{refused || withheld || brief(event, 200)}</small>
              </>
            }
          >
            {refused && <p className="bad">{renderInlineCode(refused)}</p>}
            <h3>
              Message {position && `at ${brief(position)}`} {partition && `in partition ${partition}`}
            </h3>
            {withheld ? (
              <p>{renderInlineCode(withheld)}</p>
            ) : (
              <JsonView value={event} name={`message ${place + 1}`} />
            )}
            {inputs !== null && !refused && (
              <>
                <h3>Inputs</h3>
                <JsonView value={inputs} name={`inputs ${place + 1}`} />
              </>
            )}
          </Collapsible>
        ))}
      </div>
    </div>
  )
}
