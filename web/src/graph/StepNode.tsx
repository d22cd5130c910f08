/** A step as it is drawn everywhere: in an execution, in a definition, in the editor. */

import { Handle, type Node, type NodeProps, Position } from "@xyflow/react"
import {
  Braces,
  Calculator,
  Clock,
  Code2,
  Filter,
  GitFork,
  GitMerge,
  Globe,
  Hand,
  Layers,
  ListTree,
  type LucideIcon,
  Repeat,
  Send,
  ShieldAlert,
  SquareTerminal,
  TextCursorInput,
  Variable,
  Workflow,
} from "lucide-react"
import { memo } from "react"
import type { StepStatus } from "../api"
import { duration } from "../format"

export interface StepData extends Record<string, unknown> {
  type: string
  label: string
  ports: string[]
  status?: StepStatus
  note?: string // what it waits for
  took?: number | null
  attempt?: number
  runs?: string // 3/5 of a loop
  isCritical?: boolean
  mark?: "added" | "removed" | "changed"
  problem?: string
  warning?: string
  isEditable?: boolean
  value?: string // the last one, in short
  error?: string
  isPinned?: boolean
  isStale?: boolean // it has been changed since it ran
}

export type StepNodeType = Node<StepData, "step">

const ICONS: [RegExp, LucideIcon][] = [
  [/^http/, Globe],
  [/^(condition|switch|split|partition)$/, GitFork],
  [/^(join|parallel)$/, GitMerge],
  [/^(for_each|while_loop|paginator)$/, Repeat],
  [/^(delay|timeout|throttle|rate_limiter)$/, Clock],
  [/^(approval|wait_signal)$/, Hand],
  [/^(retry|try_catch|fail)$/, ShieldAlert],
  [/^sub_workflow$/, Workflow],
  [/^task$/, SquareTerminal],
  [/^(number|operation|counter|accumulator|range)$/, Calculator],
  [/_input$|^text_operation$/, TextCursorInput],
  [/^(variable|context_)|^cache$|^set$/, Variable],
  [/^(filter|find|unique|sample)$/, Filter],
  [/^(map|reduce|sort|group_by|flat_map|chunk|reverse|zip|slice|compact|transpose)$/, ListTree],
  [/^(parse|format|extract|transform|schema_validator|renderer|visualization)$/, Braces],
  [/^expression$/, Code2],
  [/^log$/, Send],
]

export const iconOf = (type: string): LucideIcon =>
  ICONS.find(([pattern]) => pattern.test(type))?.[1] ?? Layers

function StepNodeView({ id, data, selected }: NodeProps<StepNodeType>) {
  const Icon = iconOf(data.type)
  const classes = ["step", data.status && `is-${data.status}`, data.mark && `mark-${data.mark}`]
  if (selected) classes.push("selected")
  if (data.isCritical) classes.push("critical")
  if (data.problem) classes.push("faulty")
  else if (data.warning) classes.push("doubtful")
  const about = data.note || (data.took ? duration(data.took) : "")
  return (
    <div className={classes.filter(Boolean).join(" ")} title={data.problem ?? data.warning ?? data.note}>
      <Handle type="target" position={Position.Left} isConnectable={!!data.isEditable} />
      <span className="mark">
        <Icon size={15} aria-hidden="true" />
      </span>
      <span className="names">
        <b>{data.label || id || "(no id)"}</b>
        <small>
          {data.type || "?"}
          {data.runs && <> · {data.runs}</>}
          {(data.attempt ?? 0) > 1 && <> · attempt {data.attempt}</>}
        </small>
      </span>
      {about && <span className="about">{about}</span>}
      {data.ports.length === 0 && (
        <Handle type="source" position={Position.Right} isConnectable={!!data.isEditable} />
      )}
      {data.ports.map((port, place) => (
        <Handle
          key={port}
          id={port}
          type="source"
          position={Position.Right}
          isConnectable={!!data.isEditable}
          style={{ top: `${((place + 1) * 100) / (data.ports.length + 1)}%` }}
          title={port}
        />
      ))}
    </div>
  )
}

export const StepNode = memo(StepNodeView)
export const NODE_TYPES = { step: StepNode }
