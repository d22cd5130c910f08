/** Lists a step's edges in its panel, so that users can follow, add and remove them without dragging. */

import { BetweenVerticalStart, Link2, Plus, X } from "lucide-react"
import { useState } from "react"
import type { WorkflowNode } from "../../../api"
import {
  canHaveUndo,
  finallyOf,
  handlersByStep,
  isUndoEdge,
  UNDO_PORT,
  withUndoIfInDoubt,
} from "../../../graph/handlers"
import {
  allPortsOf,
  renderedPortOf,
  DEFAULT_PORT,
  ERROR_LABEL,
  ERROR_PORT,
  type Point,
} from "../../../graph/layout"
import { More } from "../../../components/basics"
import { CheckField } from "../../../components/fields/SimpleFields"
import { labelOf, withStep } from "../editorGraph"
import { useEditor } from "../editorContext"
import { invalidTargets, withEdge, outgoingEdges, type Port } from "./graphEdits"
import { focusCanvas } from "./focus"
import { pointBelow, Popover } from "./Popover"
import type { CanvasActions } from "./useCanvasActions"
import { containsText } from "../../../components/textSearch"

const LISTED_MAX = 30

export function StepEdges({ step, steps }: { step: string; steps: CanvasActions }) {
  const { graph, level, change, choose } = useEditor()
  const [connecting, setConnecting] = useState<{ port: string; at: Point }>()
  const { node } = graph.steps.find(({ id }) => id === step)!.data
  const outgoing = outgoingEdges(graph, step)
  const sources = [...new Set(graph.edges.flatMap(({ source, target }) => (target === step ? source : [])))]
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
  const ports = allPortsOf(node, outgoing, level)
  const hasUndo = outgoing.some(isUndoEdge)
  const hasUndoPort =
    hasUndo ||
    (level === 2 && canHaveUndo(node) && !handlersByStep(graph.edges, finallyOf(graph.rest)).has(step))
  return (
    <section className="leads" aria-label="Next steps">
      <h3>Next steps</h3>
      {[...ports, ...(hasUndoPort ? [UNDO_PORT] : [])].map((port) => {
        const edges = outgoing.filter((edge) => renderedPortOf(edge, node, level) === port)
        const isUndo = port === UNDO_PORT
        const name = port === DEFAULT_PORT ? step : isUndo ? "undo" : port
        return (
          <div key={port} className="way">
            <span className="hint">
              {isUndo
                ? "on undo"
                : level === 2 && port === ERROR_PORT
                  ? ERROR_LABEL.text
                  : port || (ports.length > 2 ? "any" : "next")}
            </span>
            <ul>
              {edges.slice(0, LISTED_MAX).map(({ id, target }) => (
                <li key={id}>
                  {link(target)}
                  <button
                    className="icon quiet"
                    aria-label={`Insert step between ${name} and ${target}`}
                    title="Insert step"
                    onClick={({ currentTarget }) => steps.offer({ into: id }, pointBelow(currentTarget))}
                  >
                    <BetweenVerticalStart size={13} />
                  </button>
                  <button
                    className="icon quiet"
                    aria-label={`Delete edge from ${name} to ${target}`}
                    title="Delete edge"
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
              {edges.length > LISTED_MAX && <li className="hint">and {edges.length - LISTED_MAX} more</li>}
            </ul>
            <button
              className="quiet"
              aria-label={isUndo ? "Add compensation" : `Add step after ${name}`}
              onClick={({ currentTarget }) =>
                steps.offer({ after: { step, port } }, pointBelow(currentTarget))
              }
            >
              <Plus size={13} aria-hidden="true" /> Add
            </button>
            <button
              className="quiet"
              aria-label={isUndo ? "Connect compensation" : `Connect ${name} to a step`}
              onClick={({ currentTarget }) => setConnecting({ port, at: pointBelow(currentTarget) })}
            >
              <Link2 size={13} aria-hidden="true" /> Connect
            </button>
          </div>
        )
      })}
      {hasUndo && <UndoSettings node={node} />}
      {sources.length > 0 && (
        <>
          <h3>Previous steps</h3>
          <ul className="line">
            {sources.slice(0, LISTED_MAX).map((id) => (
              <li key={id}>{link(id)}</li>
            ))}
          </ul>
          <More left={sources.length - LISTED_MAX} of="step" />
        </>
      )}
      {connecting && (
        <Popover label="Connect to a step" at={connecting.at} onClose={() => setConnecting(undefined)}>
          <TargetPicker from={{ step, port: connecting.port }} onDone={() => setConnecting(undefined)} />
        </Popover>
      )}
    </section>
  )
}

/** The settings of a step's compensation. */
export function UndoSettings({ node }: { node: WorkflowNode }) {
  const { change } = useEditor()
  return (
    <CheckField
      label="Undo even if the write is in doubt"
      hint={`The compensation undoes ${node.id} if the execution fails or is cancelled. Select this only if it is also safe when ${node.id} had no effect. Otherwise, the execution waits for a person to check.`}
      value={node.policy?.undo_if_in_doubt === true}
      onChange={(isOn) => change("", (before) => withStep(before, withUndoIfInDoubt(node, isOn)))}
    />
  )
}

function TargetPicker({ from, onDone }: { from: Port; onDone: () => void }) {
  const { graph, change } = useEditor()
  const [text, setText] = useState("")
  const [invalid, query] = [invalidTargets(graph, from), text.trim().toLowerCase()]
  const candidates = graph.steps.map(({ data }) => data.node).filter(({ id }) => !invalid.has(id))
  const found = candidates
    .filter((node) => containsText(`${node.id} ${labelOf(node)}`, text))
    .sort((a, b) => Number(b.id.toLowerCase() === query) - Number(a.id.toLowerCase() === query))
  const connect = (target: string) => {
    change("", (before) => withEdge(before, from, target))
    onDone()
  }
  return (
    <div className="menu">
      <input
        type="search"
        aria-label="Search steps"
        placeholder="Search steps"
        value={text}
        onChange={({ target }) => setText(target.value)}
        onKeyDown={(event) => {
          if (event.key !== "Enter" || !found.length) return
          event.preventDefault() // otherwise Enter would press the button that regains the focus
          connect(found[0].id)
        }}
      />
      {found.slice(0, LISTED_MAX).map((node) => (
        <button key={node.id} className="quiet" onClick={() => connect(node.id)}>
          {node.id} {labelOf(node) !== node.id && <em>{labelOf(node)}</em>}
        </button>
      ))}
      <More left={found.length - LISTED_MAX} of="step" />
      {!found.length && (
        <p>
          {candidates.length
            ? "No steps match your search."
            : from.port === UNDO_PORT
              ? "A compensation must be a step without an incoming edge. Add one first."
              : "All other steps are upstream of this step or already connected to it."}
        </p>
      )}
    </div>
  )
}
