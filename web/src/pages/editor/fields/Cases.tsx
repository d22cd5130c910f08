/** The cases of a switch, in their order; the default one is the last. */

import { ArrowUp, Plus, X } from "lucide-react"
import { useId, useRef } from "react"
import type { Json } from "../../../api"
import { textOf } from "../../../json"
import { useEditing } from "../editing"
import { type Flaw, flawsLeft, flawsOf, toldFlaws } from "./typed"
import { useValues } from "./values"
import { type About, Written } from "./Written"

type Case = Record<string, Json>

interface CasesProps extends Pick<About, "label" | "field" | "hint"> {
  value: Case[]
  onChange: (value: Json) => void
  flaws: Flaw[]
}

/** The check counts cases in its message, and from 0. */
export function ofCase(flaw: Flaw): Flaw {
  const [, place, rest] = (!flaw.path && /^case (\d+),? (.*)/s.exec(flaw.message)) || []
  if (!place) return flaw
  if (rest.startsWith("when: ")) return { path: `[${place}].when`, message: rest.slice(6) }
  const message = rest === "needs an output_path" ? "It needs a port: its edge begins there." : rest
  return { path: `[${place}].output_path`, message }
}

export function Cases({ label, field, hint, value, onChange, flaws }: CasesProps) {
  const id = useId()
  const added = useRef(-1)
  const typedIn = useRef(-1)
  const { drawing, change } = useEditing()
  const { step } = useValues()!
  /** The edges of the port whose name is being typed: they follow it, also through names that other ports have. */
  const following = useRef(new Set<string>())
  const begin = (place: number) => {
    const ports = value.map((one) => one.output_path || (one.is_default ? "default" : ""))
    const isOwn = ports[place] && ports.filter((port) => port === ports[place]).length === 1
    const edges = drawing.edges.filter((edge) => edge.source === step && edge.sourceHandle === ports[place])
    if (isOwn) following.current = new Set(edges.map((edge) => edge.id))
    else if (typedIn.current !== place) following.current = new Set()
    typedIn.current = place
  }
  const follow = (port: string) => {
    const ids = following.current
    if (!port || !ids.size) return
    change(`step ${step}`, (before) => ({
      ...before,
      edges: before.edges.map((edge) => (ids.has(edge.id) ? { ...edge, sourceHandle: port } : edge)),
    }))
  }
  const placed = flaws.map(ofCase)
  const problem = toldFlaws(
    flawsLeft(
      placed,
      [...value.keys()].map((place) => [place]),
    ),
  )
  const hasDefault = !!value.at(-1)?.is_default
  const end = value.length - Number(hasDefault)
  const add = () => {
    let number = end + 1
    while (value.some((one) => one.output_path === `case_${number}`)) number++
    added.current = end
    onChange(value.toSpliced(end, 0, { when: "", output_path: `case_${number}` }))
  }
  return (
    <div className="field" role="group" aria-labelledby={`${id}-label`}>
      <div className="head" id={`${id}-label`}>
        {label}
      </div>
      <div className="parts">
        {value.map((one, place) => {
          const own = flawsOf(placed, place)
          const wrongPort = toldFlaws(flawsLeft(own, one.is_default ? [] : [["when"]]))
          const set = (changes: Case) => onChange(value.with(place, { ...one, ...changes }))
          const tools = (
            <>
              {place > 0 && !one.is_default && (
                <button
                  type="button"
                  className="icon quiet"
                  aria-label={`Move case ${place + 1} up`}
                  onClick={() => onChange(value.with(place - 1, one).with(place, value[place - 1]))}
                >
                  <ArrowUp size={13} />
                </button>
              )}
              <button
                type="button"
                className="icon quiet"
                aria-label={`Remove case ${place + 1}`}
                onClick={() => onChange(value.toSpliced(place, 1))}
              >
                <X size={13} />
              </button>
            </>
          )
          return (
            <div key={`${place} ${!!one.is_default}`} className="case">
              {one.is_default ? (
                <div className="field">
                  <div className="head">
                    <span>Otherwise</span>
                    {tools}
                  </div>
                </div>
              ) : (
                <Written
                  label={`Case ${place + 1}: when`}
                  field={field}
                  tools={tools}
                  syntax="expression"
                  isLine
                  hasFocus={added.current === place}
                  placeholder="input.total > 100"
                  text={textOf(one.when)}
                  onText={(when) => set({ when })}
                  problem={toldFlaws(flawsOf(own, "when")) || undefined}
                />
              )}
              <div className="line">
                <em aria-hidden="true">leave by port</em>
                <input
                  aria-label={one.is_default ? "Port otherwise" : `Port of case ${place + 1}`}
                  aria-invalid={!!wrongPort}
                  placeholder={one.is_default ? "default" : ""}
                  autoComplete="off"
                  value={textOf(one.output_path)}
                  onFocus={() => begin(place)}
                  onChange={({ target }) => {
                    set({ output_path: target.value || null })
                    follow(target.value || (one.is_default ? "default" : ""))
                  }}
                />
              </div>
              {wrongPort && <small className="bad">{wrongPort}</small>}
            </div>
          )
        })}
        <div className="line">
          <button type="button" className="quiet add-row" onClick={add}>
            <Plus size={13} aria-hidden="true" /> Add a case
          </button>
          {!hasDefault && (
            <button
              type="button"
              className="quiet add-row"
              onClick={() => onChange([...value, { is_default: true }])}
            >
              <Plus size={13} aria-hidden="true" /> Add “otherwise”
            </button>
          )}
        </div>
      </div>
      <small className={problem ? "bad" : ""}>{problem || hint}</small>
    </div>
  )
}
