/** One suggestion in full: what it promises and costs, the change on the graph, and its evidence. */

import { ChartColumn, FlaskConical } from "lucide-react"
import { type ReactNode, useMemo } from "react"
import { at, type Json } from "../../../api"
import { brief, forShell, words } from "../../../format"
import { Canvas } from "../../../graph/Canvas"
import { isLongNumber } from "../../../json"
import { useQuery } from "../../../live"
import { coded, CommandLine, CopyButton, Fold, ProblemNote } from "../../../parts/basics"
import { Changes } from "../../../parts/Changes"
import { difference, edgeKey, lookOf, told } from "../../../parts/difference"
import { href } from "../../../route"
import { If } from "../../../session"
import type { Evidence, InFull, Suggested, Suggestion } from "./shapes"
import { promised, shown, toldRecord } from "./wording"

const FEW_STEPS = 5
const CELL_MAX = 300 // letters

export const StateTag = ({ of: { state } }: { of: Suggestion }) =>
  state !== "open" && (
    <span className={`tag standing ${state === "trying" ? "is-being_released" : "is-waiting"}`}>
      {state === "trying" ? "being tried" : "tried next"}
    </span>
  )

interface ChosenProps {
  one: Suggestion
  of: Suggested
  /** Why nothing can be tried at present. */
  hindrance: string | undefined
  onAsk: (verb: "try" | "decline") => void
}

export function Chosen({ one, of: { id, version, kinds }, hindrance, onAsk }: ChosenProps) {
  const number = `${one.number}`
  return (
    <article className="card" aria-label={`Suggestion ${number}`}>
      <header>
        <h2>{shown(one.title)}</h2>
        <StateTag of={one} />
        {one.state === "open" && (
          <If may="workflows:write">
            <div className="actions">
              {hindrance && <small>{hindrance}</small>}
              <button onClick={() => onAsk("decline")}>No…</button>
              <button className="primary" disabled={!!hindrance} onClick={() => onAsk("try")}>
                <FlaskConical size={14} aria-hidden="true" /> Try…
              </button>
            </div>
          </If>
        )}
      </header>
      <dl className="said">
        <Said name="Promises">
          <span className="strong">{promised(one.promise.text)}</span> <em>in 90 of 100 cases</em>
        </Said>
        <Each name="Could differ" texts={one.could_differ} look="wait" />
        <Each name="Costs" texts={one.costs.length ? one.costs : ["nothing that is known"]} />
        <Each name="Assumes" texts={one.assumes} />
        <Said name="Auto">
          {one.needs_person ? (
            <>
              leaves it out:{" "}
              {one.could_differ.includes(one.needs_person)
                ? "for what could differ"
                : coded(one.needs_person)}
            </>
          ) : (
            "may try it: it changes no result"
          )}
        </Said>
        <Said name="Kind">
          {words(one.kind)}: {toldRecord(kinds.find(({ kind }) => kind === one.kind))}
        </Said>
      </dl>
      <Patch path={at("workflows", id, "suggestions", number)} />
      <section aria-label="Evidence">
        <header>
          <h3>Evidence{one.evidence.version !== version && `, of version ${one.evidence.version}`}</h3>
          <a
            className="button quiet"
            href={href(["analytics"], { tab: "sql", workflow: id, suggestion: number })}
          >
            <ChartColumn size={14} aria-hidden="true" /> Open in Analytics
          </a>
        </header>
        <p>{coded(one.evidence.text)}</p>
        <Rows of={one.evidence} />
        <Fold title="The query">
          <div className="command to-copy">
            <span>{one.evidence.sql}</span>
            <CopyButton text={one.evidence.sql} label="Copy the query" />
          </div>
        </Fold>
        <Fold title="As a patch, for a definition in Git">
          <CommandLine text={`thaiyyal-node optimize show ${forShell(id)} ${number} --patch`} />
        </Fold>
      </section>
    </article>
  )
}

const Said = ({ name, children }: { name: string; children: ReactNode }) => (
  <div>
    <dt>{name}</dt>
    <dd>{children}</dd>
  </div>
)

export const Each = ({ name, texts, look }: { name: string; texts: string[]; look?: string }) =>
  texts.length > 0 && (
    <div>
      <dt>{name}</dt>
      {texts.map((text, place) => (
        <dd key={place} className={look}>
          {coded(text)}
        </dd>
      ))}
    </div>
  )

/** A number stands for the same edits as long as it is open, so they are asked for once. */
function Patch({ path }: { path: string }) {
  const { data, error } = useQuery<InFull>(path, { live: false })
  const changed = useMemo(() => data && difference(data.before, data.after), [data])
  return (
    <section aria-label="The change">
      <h3>{data && changed ? `Version ${data.version} with it: ${told(changed)}` : "The change"}</h3>
      <ProblemNote problem={error} />
      {!error && (
        <div className={`patched ${(changed?.union.nodes?.length ?? 0) > FEW_STEPS ? "tall" : ""}`}>
          {changed && (
            <Canvas
              definition={changed.union}
              look={(step) => lookOf(changed, step)}
              edgeClass={(edge) => changed.edges.get(edgeKey(edge)) ?? ""}
              isInText
            />
          )}
        </div>
      )}
      {changed && <Changes of={changed} />}
    </section>
  )
}

const isNumber = (value: Json) => typeof value === "number" || isLongNumber(value)

function Rows({ of: { columns, rows } }: { of: Evidence }) {
  const sides = columns.map((_, place) => (rows.some((row) => isNumber(row[place])) ? "numeric" : ""))
  return (
    <div className="scroll evidence" role="region" aria-label="Rows of the evidence" tabIndex={0}>
      <table className="plain">
        <thead>
          <tr>
            {columns.map((name, place) => (
              <th key={place} scope="col" className={sides[place]}>
                {name}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, line) => (
            <tr key={line}>
              {row.map((value, place) => (
                <td key={place} className={`mono ${sides[place]}`}>
                  {value === null ? <em>NULL</em> : brief(value, CELL_MAX)}
                </td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  )
}
