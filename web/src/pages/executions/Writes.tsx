/** Shows in-doubt writes, and the writes that a retry or redrive would send with their idempotency keys. */

import type { Write } from "../../api"
import { shortId } from "../../format"
import { More } from "../../components/basics"
import { href } from "../../route"
import { keyOf } from "./replay"
import { ResolveButton } from "./ResolveDialog"

const SHOWN_MAX = 10
export const CHECK_FIRST = "Check the other system first. If a write took effect, resolve it with its result."

export const isResent = ({ in_doubt, retry_key }: Write) => in_doubt && !!retry_key

interface WritesProps {
  writes: Write[] | undefined
  /** The ID of the execution that is shown. The writes of other executions belong to its children. */
  execution: string
}

const idOf = ({ execution_id, step, path, key, retry_key }: Write) =>
  `${execution_id} ${keyOf(step, path)} ${key ?? retry_key}`

export function WriteName({ write, execution }: { write: Write; execution: string }) {
  return (
    <>
      <b>{keyOf(write.step, write.path)}</b>
      {write.execution_id !== execution && (
        <>
          {" in child "}
          <a href={href(["executions", write.execution_id], { step: write.step })}>
            {shortId(write.execution_id)}
          </a>
        </>
      )}
    </>
  )
}

/** Renders a list item for each in-doubt write. With `mayResolve`, an item has a Resolve button if one applies. */
export function InDoubtItems({ writes, execution, mayResolve }: WritesProps & { mayResolve?: boolean }) {
  const inDoubt = writes?.filter(({ in_doubt }) => in_doubt) ?? []
  return (
    <>
      {inDoubt.slice(0, SHOWN_MAX).map((write) => (
        <li key={idOf(write)}>
          <WriteName write={write} execution={execution} /> is in doubt: it may have taken effect
          {write.key && (
            <>
              {" with the idempotency key "}
              <code>{write.key}</code>
            </>
          )}
          . {mayResolve && write.resolve && <ResolveButton execution={execution} write={write} />}
        </li>
      ))}
      {inDoubt.length > SHOWN_MAX && (
        <li>
          <More left={inDoubt.length - SHOWN_MAX} of="in-doubt write" />
        </li>
      )}
    </>
  )
}

/** Lists the in-doubt writes, then the writes that the operation `verb` would send. */
export function Writes({
  writes,
  execution,
  verb,
  hasMore,
  mayResolve,
}: WritesProps & { verb: "retry" | "redrive"; hasMore?: boolean; mayResolve?: boolean }) {
  const toSend = writes?.filter(({ retry_key }) => retry_key) ?? []
  return (
    <>
      {writes?.some(({ in_doubt }) => in_doubt) && (
        <div className="note wait">
          <ul>
            <InDoubtItems writes={writes} execution={execution} mayResolve={mayResolve} />
          </ul>
          {CHECK_FIRST}
        </div>
      )}
      {toSend.length > 0 && (
        <div className="note">
          A {verb} would send:
          <ul>
            {toSend.slice(0, SHOWN_MAX).map((write) => (
              <li key={idOf(write)}>
                <WriteName write={write} execution={execution} /> with the{" "}
                {write.retry_key === write.key && "same "}idempotency key <code>{write.retry_key}</code>
              </li>
            ))}
          </ul>
          <More left={toSend.length - SHOWN_MAX} of="write" />
        </div>
      )}
      {hasMore && <p className="hint">More writes are not shown.</p>}
    </>
  )
}
