/** Every type of step that this node runs: drag one onto the canvas, or choose it to put it behind the chosen step. */

import { useState } from "react"
import { words } from "../../../format"
import { iconOf } from "../../../graph/StepNode"

export interface StepType {
  name: string
  effect: string
  levels: number[]
  user?: boolean
}

export const DRAGGED = "application/x-thaiyyal-step"

const GROUPS: [string, RegExp][] = [
  ["Services", /^(http|task|sub_workflow)$/],
  ["Flow", /^(condition|switch|for_each|while_loop|join|split|parallel|retry|timeout|try_catch|fail)$/],
  ["Waiting", /^(delay|wait_signal|approval|rate_limiter|throttle)$/],
  ["Values", /^(set|expression|operation|text_operation|parse|format|extract|transform|schema_validator)$/],
  [
    "Lists",
    /^(map|filter|reduce|sort|find|group_by|unique|flat_map|partition|slice|chunk|reverse|zip|sample|range|compact|transpose|paginator)$/,
  ],
  ["Inputs", /_input$|^number$/],
]

const groupOf = ({ name, user }: StepType) =>
  user ? "Your own" : (GROUPS.find(([, pattern]) => pattern.test(name))?.[0] ?? "More")

interface PaletteProps {
  types: StepType[]
  onAdd: (type: string) => void
}

export function StepPalette({ types, onAdd }: PaletteProps) {
  const [text, setText] = useState("")
  const found = types.filter(({ name }) =>
    words(name).includes(text.trim().toLowerCase().replaceAll("_", " ")),
  )
  const groups = ["Your own", ...GROUPS.map(([title]) => title), "More"]
  return (
    <aside className="palette" aria-label="Types of steps">
      <input
        type="search"
        data-filter=""
        placeholder="Add a step"
        aria-label="Find a type of step"
        value={text}
        onChange={(event) => setText(event.target.value)}
        onKeyDown={(event) => event.key === "Enter" && found[0] && onAdd(found[0].name)}
      />
      <div className="types" tabIndex={0} role="region" aria-label="Types">
        {groups.map((group) => {
          const members = found.filter((type) => groupOf(type) === group)
          return (
            members.length > 0 && (
              <section key={group}>
                <h3>{group}</h3>
                {members.map(({ name, effect }) => {
                  const Icon = iconOf(name)
                  return (
                    <button
                      key={name}
                      className="quiet"
                      draggable
                      title={`${words(name)}: ${effect}`}
                      onDragStart={(event) => event.dataTransfer.setData(DRAGGED, name)}
                      onClick={() => onAdd(name)}
                    >
                      <Icon size={14} aria-hidden="true" /> {words(name)}
                    </button>
                  )
                })}
              </section>
            )
          )
        })}
      </div>
    </aside>
  )
}
