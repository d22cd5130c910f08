/** What an object has beside the fields of its schema. */

import type { Json } from "../../../api"
import { brief } from "../../../format"
import { coded } from "../../../parts/coded"
import { isObject } from "./paths"
import type { Schema } from "./SchemaForm"
import { type Flaw, flawsLeft } from "./typed"
import { ValueField } from "./ValueField"

type Values = Record<string, Json>

interface OthersProps {
  schema: Schema
  value: Values
  onChange: (value: Values) => void
  flaws: Flaw[]
}

/** Where they are refused, as after a change of type, they can be removed. */
export function Others({ schema, value, onChange, flaws }: OthersProps) {
  if (schema["x-others"]) return <Added {...{ schema, value, onChange, flaws }} />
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

/** Rows of a name and a value. */
function Added({ schema, value, onChange, flaws }: OthersProps) {
  const named = Object.keys(schema.properties ?? {})
  const entries = Object.entries(value)
  const added = entries.filter(([name]) => !named.includes(name))
  const own = Object.fromEntries(entries.filter(([name]) => named.includes(name)))
  return (
    <ValueField
      label={schema["x-others"] ?? ""}
      field="policy"
      hint={coded((schema.additionalProperties as Schema).description ?? "")}
      only="object"
      hasTemplates={false}
      flaws={flaws.filter((flaw) => added.some(([name]) => !flawsLeft([flaw], [[name]]).length))}
      value={added.length ? Object.fromEntries(added) : undefined}
      onChange={(next) => onChange({ ...own, ...(isObject(next) ? next : {}) })}
    />
  )
}
