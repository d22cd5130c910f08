/** In a step's panel: what its type is for, what it may do to the outside, and an example. */

import type { Json, WorkflowNode } from "../../../api"
import { portsOf } from "../../../graph/layout"
import { toldKind } from "../../../packages/described"
import { coded, Fold, say } from "../../../parts/basics"
import { useEditing } from "../editing"
import { type StepType, typeNamed } from "./catalogue"
import { OfPackage } from "./Versions"
import "./steps.css"

interface AboutProps {
  node: WorkflowNode
  onChange: (node: WorkflowNode) => void
}

export function About({ node, onChange }: AboutProps) {
  const { types, level } = useEditing()
  const own = typeNamed(types, node.type)
  if (!own) return null
  const called = own.name === "task" ? typeNamed(types, node.data?.step) : undefined
  const type = called?.user ? called : own
  const ports =
    own.ports?.length === 0 ? [] : portsOf(node, [], level).filter((port) => port && port !== "error")
  const reachesOut = !type.outside.startsWith("Nothing")
  const canTake = !type.user && own.name !== "task" && Object.keys(type.example).length > 0
  const take = () => {
    const kept = Object.entries(node.data ?? {}).filter(([name]) => name === "label" || name.startsWith("_"))
    onChange({ ...node, data: { ...Object.fromEntries(kept), ...type.example } })
    say(`${node.id} has the fields of the example. Ctrl Z brings yours back.`)
  }
  return (
    <section className="about-type" aria-label={`About ${own.name}`}>
      <p>{coded(type.does)}</p>
      {reachesOut && (
        <p className="hint">
          <b>Outside:</b> {coded(type.outside)}
        </p>
      )}
      {type.package && <OfPackage name={type.package} version={type.version!} />}
      <Fold title={type.outcome ? "Example and ports" : "Result and ports"}>
        <dl>
          <Example type={type} />
          <dt>Ports</dt>
          <dd>
            {ports.length ? coded(ports.map((port) => `\`${port}\``).join(", ")) : "One, for its result"}
            {level === 2 && coded("; `error` when it fails")}
          </dd>
          {!reachesOut && (
            <>
              <dt>Outside</dt>
              <dd>{type.outside}</dd>
            </>
          )}
        </dl>
        {canTake && <button onClick={take}>Use this example</button>}
      </Fold>
    </section>
  )
}

function Example({ type: { example, outcome, returns, result } }: { type: StepType }) {
  if (!outcome)
    return (
      <>
        <dt>Gives</dt>
        <dd>{coded(returns || "What the function returns.")}</dd>
        {Object.entries(result?.properties ?? {}).map(([name, field]) => (
          <dd key={name}>
            <code>{name}</code> <em>{toldKind(field)}</em> {coded(field.description ?? "")}
          </dd>
        ))}
      </>
    )
  const { given, when, gives, has_more } = outcome
  const fields = Object.entries(example)
  return (
    <>
      {given.length > 0 && <dt>Gets</dt>}
      {given.map((value, place) => (
        <dd key={place}>
          <code>{written(value)}</code>
        </dd>
      ))}
      {fields.length > 0 && <dt>Fields</dt>}
      {fields.map(([name, value]) => (
        <dd key={name}>
          {name.replaceAll("_", " ")}: <code>{typeof value === "string" ? value : written(value)}</code>
        </dd>
      ))}
      {when && (
        <>
          <dt>Then</dt>
          <dd>{coded(when)}</dd>
        </>
      )}
      {gives !== null && (
        <>
          <dt>Gives</dt>
          <dd>
            <code>{has_more ? written(gives).replace(/}$/, ", …}") : written(gives)}</code>
          </dd>
        </>
      )}
    </>
  )
}

/** JSON in one line, with spaces at which it may break. */
function written(value: Json): string {
  if (Array.isArray(value)) return `[${value.map(written).join(", ")}]`
  if (value === null || typeof value !== "object") return JSON.stringify(value)
  const fields = Object.entries(value).map(([name, inner]) => `"${name}": ${written(inner)}`)
  return `{${fields.join(", ")}}`
}
