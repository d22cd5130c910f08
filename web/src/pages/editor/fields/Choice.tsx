/** One of several values, or a template that gives one. */

import { useId, useState } from "react"
import type { Json } from "../../../api"
import { textOf } from "../../../json"
import { pathText } from "./paths"
import { isTemplate } from "./typed"
import { type About, onPathDropped, Written } from "./Written"

interface ChoiceProps extends About {
  choices: Json[]
  /** What holds when none is chosen. */
  preset: Json | undefined
  isRequired: boolean
  hasTemplates: boolean
  value: Json | undefined
  onChange: (value: Json | undefined) => void
}

export function Choice({
  choices,
  preset,
  isRequired,
  hasTemplates,
  value,
  onChange,
  ...about
}: ChoiceProps) {
  const id = useId()
  const [wanted, setWanted] = useState<"template" | "list">()
  const given = value === null ? undefined : value
  const offered = choices.filter((one) => one !== null)
  if (wanted === "template" || isTemplate(value))
    return (
      <Written
        {...about}
        syntax="template"
        isLine
        isWhole
        hasFocus={wanted === "template"}
        placeholder="{{ expression }}"
        text={textOf(given)}
        onText={(text) => {
          setWanted("template")
          onChange(offered.find((one) => textOf(one) === text) ?? (text || undefined))
        }}
        tools={
          <button
            type="button"
            className="link"
            onClick={() => {
              setWanted("list")
              if (given !== undefined && !offered.includes(given)) onChange(undefined)
            }}
          >
            From the list
          </button>
        }
      />
    )

  const all = given === undefined || offered.includes(given) ? offered : [...offered, given]
  const none = isRequired
    ? "choose…"
    : preset === undefined || preset === null
      ? "not given"
      : `default (${textOf(preset)})`
  return (
    <div
      className="field"
      {...(hasTemplates && onPathDropped((path) => onChange(`{{ ${pathText(path)} }}`)))}
    >
      <div className="head">
        <label htmlFor={id} id={`${id}-label`}>
          {about.label}
        </label>
        {hasTemplates && (
          <button
            type="button"
            className="link"
            aria-describedby={`${id}-label`}
            onClick={() => {
              setWanted("template")
              onChange(undefined)
            }}
          >
            As a template
          </button>
        )}
      </div>
      <select
        id={id}
        aria-describedby={`${id}-hint`}
        aria-invalid={!!about.problem}
        autoFocus={wanted === "list"}
        value={textOf(given)}
        onChange={({ target }) => onChange(all[target.selectedIndex - 1])}
      >
        <option value="">{none}</option>
        {all.map((one, place) => (
          <option key={place}>{textOf(one)}</option>
        ))}
      </select>
      <small id={`${id}-hint`} className={about.problem ? "bad" : ""}>
        {about.problem ?? about.hint}
      </small>
    </div>
  )
}
