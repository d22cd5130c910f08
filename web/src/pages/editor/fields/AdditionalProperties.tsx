/** The properties of an object that its schema does not declare. */

import type { Json } from "../../../api"
import { brief } from "../../../format"
import { renderInlineCode } from "../../../components/inlineCode"
import { isObject } from "./paths"
import type { Schema } from "./SchemaForm"
import { type FieldError, remainingErrors } from "./fieldValues"
import { ValueField } from "./ValueField"

type Values = Record<string, Json>

interface AdditionalPropertiesProps {
  schema: Schema
  value: Values
  onChange: (value: Values) => void
  fieldErrors: FieldError[]
}

/** Edit undeclared properties, or offer to remove them if the schema forbids them, as after a change of type. */
export function AdditionalProperties({ schema, value, onChange, fieldErrors }: AdditionalPropertiesProps) {
  if (schema["x-others"]) return <AdditionalPropertyRows {...{ schema, value, onChange, fieldErrors }} />
  const isOther = (name: string) => !Object.hasOwn(schema.properties ?? {}, name) && !/^(_|label$)/.test(name)
  const entries = Object.entries(value)
  const others = entries.filter(([name]) => isOther(name))
  if (schema.additionalProperties !== false) return null
  return others.map(([name, part]) => (
    <p key={name} className="note other">
      <span>
        Unknown field <code>{brief(name)}</code> with the value <code>{brief(part) || '""'}</code>
      </span>
      <button onClick={() => onChange(Object.fromEntries(entries.filter(([one]) => one !== name)))}>
        Remove <span className="unseen">{name}</span>
      </button>
    </p>
  ))
}

/** Edit undeclared properties as rows of names and values. */
function AdditionalPropertyRows({ schema, value, onChange, fieldErrors }: AdditionalPropertiesProps) {
  const named = Object.keys(schema.properties ?? {})
  const entries = Object.entries(value)
  const added = entries.filter(([name]) => !named.includes(name))
  const own = Object.fromEntries(entries.filter(([name]) => named.includes(name)))
  return (
    <ValueField
      label={schema["x-others"] ?? ""}
      field="policy"
      hint={renderInlineCode((schema.additionalProperties as Schema).description ?? "")}
      only="object"
      hasTemplates={false}
      fieldErrors={fieldErrors.filter((fieldError) =>
        added.some(([name]) => !remainingErrors([fieldError], [[name]]).length),
      )}
      value={added.length ? Object.fromEntries(added) : undefined}
      onChange={(next) => onChange({ ...own, ...(isObject(next) ? next : {}) })}
    />
  )
}
