/** What an object has beside the fields of its schema. */

import type { Json } from "../../../api"
import { brief } from "../../../format"
import type { Schema } from "./SchemaForm"
import { ValueField } from "./ValueField"

type Values = Record<string, Json>

interface OthersProps {
  schema: Schema
  value: Values
  onChange: (value: Values) => void
  field: string
  hasTemplates: boolean
}

/** Where any are taken, rows for them. Where they are refused, as after a change of type, a way to remove them. */
export function Others({ schema, value, onChange, ...about }: OthersProps) {
  const isOther = (name: string) => !Object.hasOwn(schema.properties ?? {}, name) && !/^(_|label$)/.test(name)
  const entries = Object.entries(value)
  const others = entries.filter(([name]) => isOther(name))
  if (schema.additionalProperties)
    return (
      <ValueField
        {...about}
        label="other fields"
        only="object"
        flaws={[]}
        value={others.length ? Object.fromEntries(others) : undefined}
        onChange={(next) => {
          if (typeof next === "string") return // a template gives no fields
          onChange({ ...Object.fromEntries(entries.filter(([name]) => !isOther(name))), ...(next as Values) })
        }}
      />
    )
  if (schema.additionalProperties !== false) return null
  return others.map(([name, part]) => (
    <p key={name} className="note other">
      <span>
        There is no field <code>{brief(name)}</code> here. It has <code>{brief(part) || '""'}</code>
      </span>
      <button onClick={() => onChange(Object.fromEntries(entries.filter(([one]) => one !== name)))}>
        Remove <span className="unseen">{name}</span>
      </button>
    </p>
  ))
}
