/** Fields for selecting one or several predefined values. */

import { useId } from "react"
import type { Json } from "../../api"
import { textOf } from "../../json"
import { SelectField } from "./SimpleFields"
import { renderInlineCode } from "../inlineCode"

interface ChoiceProps {
  label: string
  choices: Json[]
  value: Json | undefined
  onChange: (value: Json | undefined) => void
  /** The default value, which applies if nothing is selected. */
  preset?: Json
  hint?: string
  problem?: string
  required?: boolean
}

const choiceLabel = (choice: Json) => (choice === true ? "yes" : choice === false ? "no" : textOf(choice))
const isSame = (one: Json) => (other: Json) => JSON.stringify(one) === JSON.stringify(other)

export function SingleChoiceField({ choices, value, onChange, preset, ...others }: ChoiceProps) {
  // Use JSON as the option keys if plain text is ambiguous: "1" versus 1, or "" versus no selection.
  const isPlain = new Set(["", ...choices.map(textOf)]).size > choices.length
  const keyOf = isPlain ? textOf : (choice: Json) => JSON.stringify(choice)
  const nothing =
    preset != null ? `Default (${choiceLabel(preset)})` : others.required ? "Select…" : "Not set"
  return (
    <SelectField
      {...others}
      value={value === undefined ? "" : keyOf(value)}
      onText={(key) => onChange(choices.find((choice) => keyOf(choice) === key))}
      options={[
        ["", nothing],
        ...choices.map((choice): [string, string] => [keyOf(choice), choiceLabel(choice)]),
      ]}
    />
  )
}

export function MultiChoiceField({
  label,
  choices,
  value,
  onChange,
  preset,
  hint,
  problem,
  required,
}: ChoiceProps) {
  const id = useId()
  const given = value ?? preset
  const chosen = Array.isArray(given) ? given : []
  const put = (choice: Json, isChosen: boolean) => {
    const next = choices.filter((one) => (one === choice ? isChosen : chosen.some(isSame(one))))
    onChange(next.length || preset != null ? next : undefined)
  }
  return (
    <div className="field" role="group" aria-labelledby={id} aria-describedby={`${id}-hint`}>
      <div className="head" id={id}>
        {label}
      </div>
      <div className="some-of">
        {choices.map((choice, index) => (
          <label key={index}>
            <input
              type="checkbox"
              checked={chosen.some(isSame(choice))}
              required={required && !chosen.length && !index}
              onChange={({ target }) => put(choice, target.checked)}
            />
            {choiceLabel(choice)}
          </label>
        ))}
      </div>
      <small id={`${id}-hint`} className={problem ? "bad" : ""}>
        {problem ? renderInlineCode(problem) : hint}
      </small>
    </div>
  )
}
