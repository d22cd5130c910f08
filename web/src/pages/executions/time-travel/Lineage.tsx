/** Shows a value's lineage as a tree of the values that it was computed from. Each line links to its event. */

import { type ReactNode, useEffect, useMemo, useRef, useState } from "react"
import { apiPath } from "../../../api"
import { brief, shortId } from "../../../format"
import { Masked } from "../../../masks/Masked"
import { useReader } from "../../../masks/RevealScope"
import { ProblemNote } from "../../../components/basics"
import { href } from "../../../route"
import { keyOf } from "../replay"
import { useLatestRequest } from "./latestRequest"
import type { LineageNode, LineageQuery } from "./types"
import { queryOf } from "./usePosition"
import "./later.css"

const KINDS: Record<string, string> = { expression: "computed", python: "code", runtime: "at run time" }

interface LineageProps {
  lineageQuery: LineageQuery
  /** The event that the page shows. */
  seq: number | undefined
}

export default function Lineage({ lineageQuery, seq }: LineageProps) {
  const heading = useRef<HTMLHeadingElement>(null)
  const { origin, remark } = useLineage(lineageQuery)
  useEffect(() => {
    heading.current?.focus() // Keyboard navigation continues from here.
    heading.current?.closest("[role=tabpanel]")?.scrollIntoView({ block: "nearest" }) // Needed on small screens.
  }, [lineageQuery])
  return (
    <section className="origin" aria-label="Lineage">
      <h3 ref={heading} tabIndex={-1}>
        Lineage of <code>{lineageQuery.expression}</code> at event {lineageQuery.at}
        {lineageQuery.path.length > 0 && `, in iteration ${lineageQuery.path.join(".")}`}
      </h3>
      {origin ? <Lines lines={[origin]} page={{ id: lineageQuery.execution, seq }} /> : remark}
    </section>
  )
}

interface Page {
  id: string
  seq: number | undefined
}

/** Fetch a value's lineage. While loading or after an error, return a `remark` to show instead. */
function useLineage(lineageQuery: LineageQuery | undefined): { origin?: LineageNode; remark?: ReactNode } {
  const reader = useReader()
  const request = useMemo(() => {
    if (!lineageQuery) return undefined
    const { execution, ...body } = lineageQuery
    return (signal: AbortSignal) =>
      reader.post<{ origin: LineageNode }>(apiPath("executions", execution, "origin"), body, signal)
  }, [lineageQuery, reader])
  const { outcome } = useLatestRequest(request)
  if (!request) return {}
  if (outcome?.request === request && !outcome.isPassing)
    return outcome.response ?? { remark: <ProblemNote problem={outcome.problem} /> }
  return {
    remark: (
      <p className="hint" role="status">
        {outcome?.isPassing ? "Waiting for the cluster…" : "Loading…"}
      </p>
    ),
  }
}

const Lines = ({ lines, page }: { lines: LineageNode[]; page: Page }) =>
  lines.length > 0 && (
    <ul>
      {lines.map((line, place) => (
        <Line key={place} line={line} page={page} />
      ))}
    </ul>
  )

function Line({ line, page }: { line: LineageNode; page: Page }) {
  const { name, value, kind, text, execution, path, event } = line
  const step = line.step ?? undefined
  const [further, setFurther] = useState<LineageQuery>()
  const { origin: expanded, remark } = useLineage(further)
  const own = useRef<HTMLLIElement>(null)
  useEffect(() => {
    // After expanding, move the focus to the first new line.
    if (expanded)
      own.current?.querySelectorAll<HTMLElement>(":scope > ul > li > a")[line.from.length]?.focus()
  }, [expanded])
  const isHere = execution === page.id
  const place = queryOf({ at: event || 1, step, round: path })
  return (
    <li ref={own}>
      <a
        href={href(["executions", execution], { ...place, tab: isHere ? "origin" : step ? "" : "data" })}
        aria-current={isHere && event === page.seq ? "location" : undefined}
      >
        <b className="mono">
          {value === undefined ? (
            "?"
          ) : (
            <Masked text={brief(value, 48)} quote={typeof value === "string" ? '"' : ""} />
          )}
        </b>{" "}
        <code className="name">{name}</code> <span className="tag">{KINDS[kind] ?? kind}</span>{" "}
        {text !== name && (
          <span className={kind === "expression" ? "how mono" : "how"}>
            <Masked text={text} />
          </span>
        )}{" "}
        <small>
          {line.read_as && line.read_as !== name && `read as ${line.read_as} · `}
          {!!line.via?.length && `via ${line.via.join(", ")} · `}
          {!!line.came && line.came !== event && `received at event ${line.came} · `}
          {line.again && "expanded elsewhere · "}
          {!isHere && `execution ${shortId(execution)} · `}
          {step && `${keyOf(step, path)} · `}event {event || 1}
        </small>
      </a>
      <Lines lines={(expanded ?? line).from} page={page} />
      {remark}
      {line.more && !further && (
        <button
          className="link"
          onClick={() => setFurther({ execution, expression: name, at: event, path, step })}
        >
          Expand {name}
        </button>
      )}
    </li>
  )
}
