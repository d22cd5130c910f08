/** A field for one of several values, or for a template that evaluates to one. */

import { useId, useState } from "react"
import type { Json } from "../../../api"
import { textOf } from "../../../json"
import { pathText } from "./paths"
import { isTemplate } from "./fieldValues"
import { type CommonFieldProps, onPathDropped, ExpressionField } from "./ExpressionField"
import { renderInlineCode } from "../../../components/inlineCode"

interface ChoiceFieldProps extends CommonFieldProps {
  choices: Json[]
  /** The default value. */
  preset: Json | undefined
  isRequired: boolean
  hasTemplates: boolean
  value: Json | undefined
  onChange: (value: Json | undefined) => void
}

export function ChoiceField({
  choices,
  preset,
  isRequired,
  hasTemplates,
  value,
  onChange,
  ...common
}: ChoiceFieldProps) {
  const id = useId()
  const [mode, setMode] = useState<"template" | "list">()
  const given = value === null ? undefined : value
  const offered = choices.filter((one) => one !== null)
  if (mode === "template" || isTemplate(value))
    return (
      <ExpressionField
        {...common}
        syntax="template"
        isLine
        isWhole
        hasFocus={mode === "template"}
        placeholder="{{ expression }}"
        text={textOf(given)}
        onText={(text) => {
          setMode("template")
          onChange(offered.find((one) => textOf(one) === text) ?? (text || undefined))
        }}
        tools={
          <button
            type="button"
            className="link"
            onClick={() => {
              setMode("list")
              if (given !== undefined && !offered.includes(given)) onChange(undefined)
            }}
          >
            Select from list
          </button>
        }
      />
    )

  const all = given === undefined || offered.includes(given) ? offered : [...offered, given]
  const none = isRequired
    ? "Select…"
    : preset === undefined || preset === null
      ? "Not set"
      : `Default (${textOf(preset)})`
  return (
    <div
      className="field"
      {...(hasTemplates && onPathDropped((path) => onChange(`{{ ${pathText(path)} }}`)))}
    >
      <div className="head">
        <label htmlFor={id} id={`${id}-label`}>
          {common.label}
        </label>
        {hasTemplates && (
          <button
            type="button"
            className="link"
            aria-describedby={`${id}-label`}
            onClick={() => {
              setMode("template")
              onChange(undefined)
            }}
          >
            Use template
          </button>
        )}
      </div>
      <select
        id={id}
        aria-describedby={`${id}-hint`}
        aria-invalid={!!common.problem}
        autoFocus={mode === "list"}
        value={textOf(given)}
        onChange={({ target }) => onChange(all[target.selectedIndex - 1])}
      >
        <option value="">{none}</option>
        {all.map((one, index) => (
          <option key={index}>{textOf(one)}</option>
        ))}
      </select>
      <small id={`${id}-hint`} className={common.problem ? "bad" : ""}>
        {common.problem ? renderInlineCode(common.problem) : common.hint}
      </small>
    </div>
  )
}
