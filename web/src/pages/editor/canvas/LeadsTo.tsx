/** The edges of a step, in its panel: followed, made and removed without dragging. */

import { BetweenVerticalStart, Link2, Plus, X } from "lucide-react"
import { useState } from "react"
import { allPortsOf, drawnPortOf, PLAIN, type Point } from "../../../graph/layout"
import { More } from "../../../parts/basics"
import { labelOf } from "../drawing"
import { useEditing } from "../editing"
import { barredOf, joined, leavingOf, type Port } from "./adding"
import { focusCanvas } from "./focus"
import { below, Popover } from "./Popover"
import type { Steps } from "./useSteps"

const SHOWN = 30

export function LeadsTo({ step, steps }: { step: string; steps: Steps }) {
  const { drawing, level, change, choose } = useEditing()
  const [joining, setJoining] = useState<{ port: string; at: Point }>()
  const { node } = drawing.steps.find(({ id }) => id === step)!.data
  const leaving = leavingOf(drawing, step)
  const sources = [...new Set(drawing.edges.flatMap(({ source, target }) => (target === step ? source : [])))]
  const link = (id: string) => (
    <button
      className="link"
      onClick={() => {
        choose(id)
        focusCanvas()
      }}
    >
      {id}
    </button>
  )
  const ports = allPortsOf(node, leaving, level)
  return (
    <section className="leads" aria-label="Leads to">
      <h3>Leads to</h3>
      {ports.map((port) => {
        const edges = leaving.filter((edge) => drawnPortOf(edge, node, level) === port)
        const name = port === PLAIN ? step : port
        return (
          <div key={port} className="way">
            <span className="hint">{port || (ports.length > 2 ? "always" : "next")}</span>
            <ul>
              {edges.slice(0, SHOWN).map(({ id, target }) => (
                <li key={id}>
                  {link(target)}
                  <button
                    className="icon quiet"
                    aria-label={`Put a step between ${name} and ${target}`}
                    title="Put a step between"
                    onClick={({ currentTarget }) => steps.offer({ into: id }, below(currentTarget))}
                  >
                    <BetweenVerticalStart size={13} />
                  </button>
                  <button
                    className="icon quiet"
                    aria-label={`Remove the edge from ${name} to ${target}`}
                    title="Remove the edge"
                    onClick={({ currentTarget }) => {
                      currentTarget.closest(".way")!.querySelector<HTMLElement>(":scope > button")!.focus()
                      change("", (before) => ({
                        ...before,
                        edges: before.edges.filter((one) => one.id !== id),
                      }))
                    }}
                  >
                    <X size={13} />
                  </button>
                </li>
              ))}
              {edges.length > SHOWN && <li className="hint">and {edges.length - SHOWN} more</li>}
            </ul>
            <button
              className="quiet"
              aria-label={`Add a step behind ${name}`}
              onClick={({ currentTarget }) => steps.offer({ behind: { step, port } }, below(currentTarget))}
            >
              <Plus size={13} aria-hidden="true" /> Add
            </button>
            <button
              className="quiet"
              aria-label={`Join ${name} to a step`}
              onClick={({ currentTarget }) => setJoining({ port, at: below(currentTarget) })}
            >
              <Link2 size={13} aria-hidden="true" /> Join
            </button>
          </div>
        )
      })}
      {sources.length > 0 && (
        <>
          <h3>Comes from</h3>
          <ul className="line">
            {sources.slice(0, SHOWN).map((id) => (
              <li key={id}>{link(id)}</li>
            ))}
          </ul>
          <More left={sources.length - SHOWN} of="step" />
        </>
      )}
      {joining && (
        <Popover label="Join to a step" at={joining.at} onClose={() => setJoining(undefined)}>
          <Targets from={{ step, port: joining.port }} onDone={() => setJoining(undefined)} />
        </Popover>
      )}
    </section>
  )
}

function Targets({ from, onDone }: { from: Port; onDone: () => void }) {
  const { drawing, change } = useEditing()
  const [text, setText] = useState("")
  const [barred, wanted] = [barredOf(drawing, from), text.trim().toLowerCase()]
  const free = drawing.steps.map(({ data }) => data.node).filter(({ id }) => !barred.has(id))
  const found = free
    .filter((node) => `${node.id} ${labelOf(node)}`.toLowerCase().includes(wanted))
    .sort((a, b) => Number(b.id.toLowerCase() === wanted) - Number(a.id.toLowerCase() === wanted))
  const join = (target: string) => {
    change("", (before) => joined(before, from, target))
    onDone()
  }
  return (
    <div className="menu">
      <input
        type="search"
        aria-label="Find a step"
        placeholder="Find a step"
        value={text}
        onChange={({ target }) => setText(target.value)}
        onKeyDown={(event) => {
          if (event.key !== "Enter" || !found.length) return
          event.preventDefault() // or it would press the button that gets the focus back
          join(found[0].id)
        }}
      />
      {found.slice(0, SHOWN).map((node) => (
        <button key={node.id} className="quiet" onClick={() => join(node.id)}>
          {node.id} {labelOf(node) !== node.id && <em>{labelOf(node)}</em>}
        </button>
      ))}
      <More left={found.length - SHOWN} of="step" />
      {!found.length && (
        <p>
          {free.length ? "No step is called so." : "All other steps come before it, or are joined already."}
        </p>
      )}
    </div>
  )
}
