/** Components that the analytics tabs share. */

import type { ReactNode } from "react"
import { apiPath, send } from "../../api"
import { ago, formatUtcTime, pluralize, sentence } from "../../format"
import { useNow } from "../../live"
import { Empty, ProblemNote, renderInlineCode } from "../../components/basics"
import { ConfirmDialog } from "../../components/Confirmation"
import { href, updateQueryParams } from "../../route"
import { IfPermitted } from "../../session"
import type { AnalyticsQueryState } from "./queries"
import { periodText } from "./format"
import { NO_PERIOD, type AnalyticsScope } from "./scope"
import type { DataCompleteness, WorkflowActivity } from "./types"

export interface TabProps {
  scope: AnalyticsScope
  /** The summary of the selected workflow, if the analytics tables have data for it. */
  known: WorkflowActivity | undefined
}

const STALE_MS = 60_000

export function Freshness({ of: { complete_until } }: { of: DataCompleteness }) {
  const now = useNow(10_000)
  const isOld = now - Date.parse(complete_until) > STALE_MS
  return (
    <small className="freshness">
      Data complete up to {formatUtcTime(complete_until).slice(0, 19)} UTC
      {isOld && ` (${ago(complete_until, now)})`}
    </small>
  )
}

/** Warns that executions or values are missing from a result. */
export const DataGapWarning = ({ of: { gaps, withheld = [] } }: { of: DataCompleteness }) =>
  gaps.length + withheld.length > 0 && (
    <ul className="note wait" aria-live="polite">
      {gaps.map((gap, place) => (
        <li key={place}>
          <b>This result is incomplete.</b>{" "}
          {renderInlineCode(
            sentence(
              gap.partition
                ? gap.text
                : `Executions that ended ${periodText(gap)} may be missing: ${gap.text}`,
            ),
          )}
        </li>
      ))}
      {withheld.map(({ text }) => (
        <li key={text}>
          <b>Values are withheld:</b> {renderInlineCode(text)}.
        </li>
      ))}
    </ul>
  )

/** Renders a query's result with its data gaps and freshness, or its loading or error state. */
export function AnalyticsResult<T extends DataCompleteness>(props: {
  to: AnalyticsQueryState<T>
  children: (response: T) => ReactNode
}) {
  const { data, error, isBusy } = props.to
  return (
    <>
      <ProblemNote problem={error} />
      {isBusy && !data && !error && <LoadingNote />}
      {data && (
        <div className="answered" aria-busy={isBusy}>
          <DataGapWarning of={data} />
          {props.children(data)}
          <Freshness of={data} />
        </div>
      )}
    </>
  )
}

export const LoadingNote = () => (
  <p className="hint asking-tables" role="status">
    Loading…
  </p>
)

export function NoExecutions({ scope: { workflow, version }, known }: TabProps) {
  if (!known)
    return (
      <Empty title={`No finished executions of ${workflow}`}>
        <p>Start an execution, or choose another workflow. Test runs from the editor are not counted.</p>
        <IfPermitted may="workflows:read">
          <a className="button" href={href(["workflows"])}>
            Go to workflows
          </a>
        </IfPermitted>
      </Empty>
    )
  return (
    <Empty title={`No executions${version ? ` of version ${version}` : ""} in this period`}>
      <p>
        {workflow} has {pluralize(known.executions, "execution")} {periodText(known)}. Test runs from the
        editor are not counted.
      </p>
      <button
        onClick={() =>
          updateQueryParams({ ...NO_PERIOD, since: known.since.slice(0, 10), version: undefined })
        }
      >
        Show all executions
      </button>
    </Empty>
  )
}

interface StatsTableProps {
  label: string
  /** Column headings. Columns are right-aligned for numbers; a `<` prefix makes a left-aligned text column. */
  head: string[]
  children: ReactNode
}

/** A table that scrolls sideways where the screen is too narrow for it. */
export const StatsTable = ({ label, head, children }: StatsTableProps) => (
  <div className="sideways" role="region" aria-label={label} tabIndex={0}>
    <table className="plain in-figures">
      <thead>
        <tr>
          {head.map((name, place) => (
            <th key={place} scope="col" className={name.startsWith("<") ? "words" : ""}>
              {name.replace(/^</, "")}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>{children}</tbody>
    </table>
  </div>
)

export const Card = ({ title, children }: { title: string; children: ReactNode }) => (
  <section className="card">
    <h2>{title}</h2>
    {children}
  </section>
)

interface DeleteProps {
  of: `analytics/${"goals" | "queries" | "dashboards"}` | "cost/budgets"
  name: string
  onClose: () => void
  onDone?: () => void
  children: ReactNode
}

export function DeleteDialog({ of, name, onClose, onDone, children }: DeleteProps) {
  const work = async () => {
    await send("DELETE", apiPath(...of.split("/"), name))
    onDone?.()
    return "Deleted"
  }
  return (
    <ConfirmDialog title={`Delete ${name}`} button="Delete" work={work} onClose={onClose}>
      <p>{children}</p>
    </ConfirmDialog>
  )
}

export const OverwriteWarning = ({ what }: { what: string }) => (
  <p className="note wait" role="status">
    {what} with this name already exists. Saving will replace it.
  </p>
)
