/** The reference documentation of a package, generated from its annotations and docstrings. */

import type { ReactNode } from "react"
import { textOf } from "../../../json"
import { type ComponentDescription, type Schema, describeSchemaType } from "../../../packages/api"
import { renderInlineCode, Collapsible } from "../../../components/basics"

const EFFECTS = { pure: "no side effects", read: "reads data", write: "writes data" }

interface PackageReferenceProps {
  title: string
  all: Record<string, ComponentDescription>
  /** Renders the action button of an entry. */
  action?: (name: string) => ReactNode
}

export function PackageReference({ title, all, action }: PackageReferenceProps) {
  if (!Object.keys(all).length) return null
  return (
    <section className="described" aria-label={title}>
      <h2>{title}</h2>
      {Object.entries(all).map(([name, { does, schema, effect, repeatable, result, returns }]) => (
        <article key={name} className="card" aria-label={name}>
          <header>
            <h3>{name}</h3>
            {effect && <span className="tag">{EFFECTS[effect]}</span>}
            {effect === "write" && repeatable && (
              <span
                className="tag"
                title="If the response is lost, the step is retried without duplicating the write"
              >
                idempotent
              </span>
            )}
            {action?.(name)}
          </header>
          <p>
            {renderInlineCode(does)} {returns && <em>Returns: {renderInlineCode(returns)}</em>}
          </p>
          <Fields title="Fields" schema={schema} isInput />
          {result && <Fields title="Result" schema={result} />}
        </article>
      ))}
    </section>
  )
}

/** List a schema's fields, including nested ones with paths such as `rows[].id`. */
function flattenFields(schema: Schema, prefix = ""): [path: string, field: Schema, isRequired: boolean][] {
  if (schema.items) return flattenFields(schema.items, `${prefix}[]`)
  return Object.entries(schema.properties ?? {}).flatMap(([name, field]) => {
    const path = prefix ? `${prefix}.${name}` : name
    return [[path, field, !!schema.required?.includes(name)], ...flattenFields(field, path)]
  })
}

function Fields({ title, schema, isInput }: { title: string; schema: Schema; isInput?: boolean }) {
  const fields = flattenFields(schema)
  if (!fields.length) return null
  return (
    <Collapsible
      title={
        <>
          {title} <small className="folded">{fields.map(([path]) => path).join(", ")}</small>
        </>
      }
    >
      <table className="plain">
        <tbody>
          {fields.map(([path, field, isRequired]) => (
            <tr key={path}>
              <th scope="row">
                <code>{path}</code>
              </th>
              <td className="hint">
                {describeSchemaType(field)}
                {isInput && isRequired && ", required"}
              </td>
              <td>
                {renderInlineCode(field.description ?? "")}{" "}
                {isInput && textOf(field.default) && <em>Default: {textOf(field.default)}</em>}
              </td>
            </tr>
          ))}
        </tbody>
      </table>
    </Collapsible>
  )
}
