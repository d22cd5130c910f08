/** The policy of a step in plain words. Kinds and bounds are the schema's; what is not named here is folded away. */

import { useMemo } from "react"
import type { Json } from "../../../api"
import { useEditing } from "../editing"
import { type Schema, SchemaForm } from "./SchemaForm"
import type { Flaw } from "./typed"

const key = (description: string): Schema => ({
  title: "For each",
  description,
  examples: ["inputs.customer"],
  "x-takes": "expression",
  "x-names": ["inputs", "tenant", "execution"],
})
const rare = (title: string, description?: string): Schema => ({
  title,
  ...(description && { description }),
  "x-rare": true,
})

const WORDS: Record<string, Schema> = {
  retry: {
    title: "Try again when it fails",
    "x-begins": { max_attempts: 3 },
    properties: {
      max_attempts: { title: "Attempts in all" },
      initial_interval_s: { title: "First pause, in seconds" },
      max_interval_s: rare("Longest pause, in seconds"),
      multiplier: rare("Each pause is so many times longer"),
      jitter: rare("Share of a pause that is left to chance", "From 0 to 1."),
      non_retryable: rare("Errors that are not tried again", "Their codes"),
    },
  },
  timeout_s: { title: "Time for an attempt, in seconds" },
  on_exhausted: {
    title: "When no attempt is left",
    description:
      "With `dead_letter` the step waits until somebody decides; with `pause` the whole execution does.",
  },
  queue: { title: "Queue", description: "Only nodes that take this queue run the step." },
  concurrency: {
    title: "Only so many at once",
    "x-begins": { max: 1 },
    properties: {
      max: { title: "At once, in the whole cluster" },
      key: key("An expression: each of its values has a limit of its own."),
      on_full: rare("What happens to the others"),
      scope: rare("Scope of the key"),
    },
  },
  rate: {
    title: "Only so often",
    "x-begins": { per_second: 10 },
    properties: {
      per_second: { title: "Times in a second" },
      key: key("An expression: each of its values has a rate of its own."),
      burst: rare("Times in a burst"),
    },
  },
  resources: {
    ...rare("Reserve processors and memory", "The step gets a runner to itself, on a node that has room."),
    "x-begins": {},
    "x-others": "Countable things",
    properties: {
      cpu: { title: "Processors", type: "number" },
      memory: { title: "Memory", description: "With more, an attempt ends as `out_of_memory`." },
      memory_max: {
        title: "Memory at most",
        description: "After `out_of_memory` a step that does not write gets twice as much, up to this.",
      },
    },
  },
  priority: rare("Priority", "From 0 to 9; 9 goes first."),
  labels: rare("Node labels", "Only nodes that have all of them run the step."),
  region: rare("Region", "Only nodes of this region run the step."),
  prefer: rare("Preferred regions", "Tried in this order while they have room; else the nearest."),
  effect: rare("Effect", "Whether it may run twice after a crash: pure and read may."),
  schedule_to_start_s: rare("Wait for a worker, in seconds"),
  heartbeat_s: rare("Heartbeat, in seconds", "An attempt that is silent for so long is lost."),
  fairness: {
    ...rare("Share the workers fairly"),
    "x-begins": {},
    properties: { key: key("An expression: each of its values has a share."), weight: { title: "Weight" } },
  },
  hedge: rare("Hedge", "A second worker may run it when it takes longer than 95 of 100 did. Not for writes."),
}

const OF_WORKFLOW: Record<string, Schema> = {
  labels: {
    title: "Node labels",
    description:
      "Only nodes that have all of them run its steps: `code` and `42` for those with `--labels code=42`.",
  },
  region: rare("Region", "Only nodes of this region run its steps."),
  prefer: WORDS.prefer,
  concurrency: {
    ...WORDS.concurrency,
    properties: { ...WORDS.concurrency.properties, max: { title: "Executions at once" } },
  },
  rate: {
    ...WORDS.rate,
    properties: {
      ...WORDS.rate.properties,
      per_second: { title: "Starts in a second" },
      burst: rare("Starts in a burst"),
    },
  },
}

const OF_LEVEL_2 = ["concurrency", "rate", "fairness", "hedge"]

function worded(schema: Schema, words: Schema = { "x-rare": true }): Schema {
  const whole = { ...schema, "x-rare": false, description: "", ...words }
  const { properties } = schema
  if (!properties) return whole
  const names = Object.keys({ ...words.properties, ...properties }).filter((name) => name in properties)
  const fields = names.map((name) => [name, worded(properties[name], words.properties?.[name])])
  return { ...whole, properties: Object.fromEntries(fields) }
}

interface PolicyFormProps {
  value: Record<string, Json>
  onChange: (value: Record<string, Json>) => void
  flaws: Flaw[]
  /** Of whole executions. */
  isOfWorkflow?: boolean
}

const WITHIN = { field: "policy", hasTemplates: false }

export function PolicyForm({ isOfWorkflow, ...props }: PolicyFormProps) {
  const { schemas, level } = useEditing()
  const given = isOfWorkflow ? schemas.workflow_policy : schemas.policy
  const properties = isOfWorkflow ? OF_WORKFLOW : WORDS
  const schema = useMemo(() => worded(given ?? {}, { properties }), [given, properties])
  const skip = level === 1 ? OF_LEVEL_2.filter((name) => !Object.hasOwn(props.value, name)) : []
  return <SchemaForm {...props} schema={schema} skip={skip} within={WITHIN} />
}
