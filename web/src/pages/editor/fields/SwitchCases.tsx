/** The ordered cases of a switch step. The default case comes last. */

import { ArrowUp, Plus, X } from "lucide-react"
import { useId, useRef } from "react"
import type { Json } from "../../../api"
import { renderInlineCode } from "../../../components/inlineCode"
import { textOf } from "../../../json"
import { useEditor } from "../editorContext"
import { type FieldError, remainingErrors, errorsAt, formatErrors } from "./fieldValues"
import { useStepValues } from "./stepValues"
import { type CommonFieldProps, ExpressionField } from "./ExpressionField"

type Case = Record<string, Json>

interface SwitchCasesProps extends Pick<CommonFieldProps, "label" | "field" | "hint"> {
  value: Case[]
  onChange: (value: Json) => void
  fieldErrors: FieldError[]
}

/** Attach an error to the field of its case. The validator gives only a zero-based case number, in the message. */
export function locateCaseError(error: FieldError): FieldError {
  const [, index, rest] = (!error.path && /^case (\d+),? (.*)/s.exec(error.message)) || []
  if (!index) return error
  if (rest.startsWith("when: ")) return { path: `[${index}].when`, message: rest.slice(6) }
  const message = rest === "needs an output_path" ? "An output port is required." : rest
  return { path: `[${index}].output_path`, message }
}

export function SwitchCases({ label, field, hint, value, onChange, fieldErrors }: SwitchCasesProps) {
  const id = useId()
  const added = useRef(-1)
  const typedIn = useRef(-1)
  const { graph, change } = useEditor()
  const { step } = useStepValues()!
  /** The edges of the port that is being renamed. They follow it even while its name matches another port's. */
  const portEdges = useRef(new Set<string>())
  const startPortEdit = (index: number) => {
    const ports = value.map((one) => one.output_path || (one.is_default ? "default" : ""))
    const isOwn = ports[index] && ports.filter((port) => port === ports[index]).length === 1
    const edges = graph.edges.filter((edge) => edge.source === step && edge.sourceHandle === ports[index])
    if (isOwn) portEdges.current = new Set(edges.map((edge) => edge.id))
    else if (typedIn.current !== index) portEdges.current = new Set()
    typedIn.current = index
  }
  const renamePortEdges = (port: string) => {
    const ids = portEdges.current
    if (!port || !ids.size) return
    change(`step ${step}`, (before) => ({
      ...before,
      edges: before.edges.map((edge) => (ids.has(edge.id) ? { ...edge, sourceHandle: port } : edge)),
    }))
  }
  const located = fieldErrors.map(locateCaseError)
  const problem = formatErrors(
    remainingErrors(
      located,
      [...value.keys()].map((index) => [index]),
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
        {value.map((one, index) => {
          const own = errorsAt(located, index)
          const portError = formatErrors(remainingErrors(own, one.is_default ? [] : [["when"]]))
          const set = (changes: Case) => onChange(value.with(index, { ...one, ...changes }))
          const tools = (
            <>
              {index > 0 && !one.is_default && (
                <button
                  type="button"
                  className="icon quiet"
                  aria-label={`Move case ${index + 1} up`}
                  onClick={() => onChange(value.with(index - 1, one).with(index, value[index - 1]))}
                >
                  <ArrowUp size={13} />
                </button>
              )}
              <button
                type="button"
                className="icon quiet"
                aria-label={`Remove case ${index + 1}`}
                onClick={() => onChange(value.toSpliced(index, 1))}
              >
                <X size={13} />
              </button>
            </>
          )
          return (
            <div key={`${index} ${!!one.is_default}`} className="case">
              {one.is_default ? (
                <div className="field">
                  <div className="head">
                    <span>Default case</span>
                  </div>
                </div>
              ) : (
                <ExpressionField
                  label={`Condition of case ${index + 1}`}
                  field={field}
                  syntax="expression"
                  isLine
                  hasFocus={added.current === index}
                  placeholder="input.total > 100"
                  text={textOf(one.when)}
                  onText={(when) => set({ when })}
                  problem={formatErrors(errorsAt(own, "when")) || undefined}
                />
              )}
              <div className="line">
                <em aria-hidden="true">Output port</em>
                <input
                  aria-label={one.is_default ? "Port of the default case" : `Port of case ${index + 1}`}
                  aria-invalid={!!portError}
                  placeholder={one.is_default ? "default" : ""}
                  autoComplete="off"
                  value={textOf(one.output_path)}
                  onFocus={() => startPortEdit(index)}
                  onChange={({ target }) => {
                    set({ output_path: target.value || null })
                    renamePortEdges(target.value || (one.is_default ? "default" : ""))
                  }}
                />
                {tools}
              </div>
              {portError && <small className="bad">{renderInlineCode(portError)}</small>}
            </div>
          )
        })}
        <div className="line">
          <button type="button" className="quiet add-row" onClick={add}>
            <Plus size={13} aria-hidden="true" /> Add case
          </button>
          {!hasDefault && (
            <button
              type="button"
              className="quiet add-row"
              onClick={() => onChange([...value, { is_default: true }])}
            >
              <Plus size={13} aria-hidden="true" /> Add default case
            </button>
          )}
        </div>
      </div>
      <small className={problem ? "bad" : ""}>{problem ? renderInlineCode(problem) : hint}</small>
    </div>
  )
}
