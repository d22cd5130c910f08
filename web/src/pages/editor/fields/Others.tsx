/** What an object has beside the fields of its schema. */

import type { Json } from "../../../api"
import { brief } from "../../../format"
import type { Schema } from "./SchemaForm"

type Values = Record<string, Json>

interface OthersProps {
  schema: Schema
  value: Values
  onChange: (value: Values) => void
}

/** Where they are refused, as after a change of type, they can be removed. */
export function Others({ schema, value, onChange }: OthersProps) {
  const isOther = (name: string) => !Object.hasOwn(schema.properties ?? {}, name) && !/^(_|label$)/.test(name)
  const entries = Object.entries(value)
  const others = entries.filter(([name]) => isOther(name))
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
