/**
 * The form for the policy of a step or workflow.
 *
 * Types and limits come from the schema, and labels from this file. Fields without a label here are collapsed.
 */

import { useMemo } from "react"
import type { Json } from "../../../api"
import { useEditor } from "../editorContext"
import { type Schema, SchemaForm } from "./SchemaForm"
import type { FieldError } from "./fieldValues"

const keyField = (description: string): Schema => ({
  title: "Key",
  description,
  examples: ["inputs.customer"],
  "x-takes": "expression",
  "x-names": ["inputs", "tenant", "execution"],
})
const advancedField = (title: string, description?: string): Schema => ({
  title,
  ...(description && { description }),
  "x-rare": true,
})

const STEP_POLICY_LABELS: Record<string, Schema> = {
  retry: {
    title: "Retry on failure",
    "x-begins": { max_attempts: 3 },
    properties: {
      max_attempts: { title: "Maximum attempts" },
      initial_interval_s: { title: "Initial delay (seconds)" },
      max_interval_s: advancedField("Maximum delay (seconds)"),
      multiplier: advancedField("Backoff multiplier"),
      jitter: advancedField("Jitter", "The fraction of each delay that is random, from 0 to 1."),
      non_retryable: advancedField("Non-retryable errors", "Error codes that are never retried."),
    },
  },
  timeout_s: { title: "Timeout per attempt (seconds)" },
  on_exhausted: {
    title: "When retries are exhausted",
    description: "`dead_letter` moves the step to the dead-letter queue. `pause` pauses the whole execution.",
  },
  queue: { title: "Queue", description: "The step runs only on nodes that serve this queue." },
  concurrency: {
    title: "Limit concurrency",
    "x-begins": { max: 1 },
    properties: {
      max: { title: "Maximum concurrent tasks in the cluster" },
      key: keyField("An expression. Each distinct value has its own limit."),
      on_full: advancedField("When the limit is reached"),
      scope: advancedField("Key scope"),
    },
  },
  rate: {
    title: "Limit rate",
    "x-begins": { per_second: 10 },
    properties: {
      per_second: { title: "Tasks per second" },
      key: keyField("An expression. Each distinct value has its own rate limit."),
      burst: advancedField("Burst size"),
    },
  },
  resources: {
    ...advancedField(
      "Reserve CPU and memory",
      "The step gets a dedicated runner on a node with enough capacity.",
    ),
    "x-begins": {},
    "x-others": "Custom resources",
    properties: {
      cpu: { title: "CPU cores", type: "number" },
      memory: { title: "Memory", description: "An attempt that uses more fails with `out_of_memory`." },
      memory_max: {
        title: "Maximum memory",
        description:
          "After `out_of_memory`, a step that does not write is retried with twice the memory, up to this limit.",
      },
    },
  },
  priority: advancedField("Priority", "From 0 (lowest) to 9 (highest)."),
  labels: advancedField("Node labels", "The step runs only on nodes that have all of these labels."),
  region: advancedField("Region", "The step runs only on nodes in this region."),
  prefer: advancedField(
    "Preferred regions",
    "Regions are tried in this order. If none has capacity, the nearest region is used.",
  ),
  effect: advancedField("Effect", "Steps with the effect `pure` or `read` may run again after a crash."),
  schedule_to_start_s: advancedField("Schedule-to-start timeout (seconds)"),
  heartbeat_s: advancedField(
    "Heartbeat timeout (seconds)",
    "An attempt that sends no heartbeat for this long is considered lost.",
  ),
  fairness: {
    ...advancedField("Fair scheduling"),
    "x-begins": {},
    properties: {
      key: keyField("An expression. Each distinct value gets its own share of the workers."),
      weight: { title: "Weight" },
    },
  },
  hedge: advancedField(
    "Hedging",
    "Starts a duplicate on a second worker if the step is slower than its 95th percentile. Not available for writes.",
  ),
}

const WORKFLOW_POLICY_LABELS: Record<string, Schema> = {
  labels: {
    title: "Node labels",
    description:
      "Steps run only on nodes that have all of these labels. For `--labels code=42`, enter the name `code` and the value `42`.",
  },
  region: advancedField("Region", "Steps run only on nodes in this region."),
  prefer: STEP_POLICY_LABELS.prefer,
  concurrency: {
    ...STEP_POLICY_LABELS.concurrency,
    properties: {
      ...STEP_POLICY_LABELS.concurrency.properties,
      max: { title: "Maximum concurrent executions" },
    },
  },
  rate: {
    ...STEP_POLICY_LABELS.rate,
    properties: {
      ...STEP_POLICY_LABELS.rate.properties,
      per_second: { title: "Executions per second" },
      burst: advancedField("Burst size"),
    },
  },
}

const LIFECYCLE_LABELS: Record<string, Schema> = {
  key: {
    ...keyField("An expression, such as an order number. Only one execution at a time can have each key."),
    title: "Business key",
    examples: ["inputs.order"],
    "x-names": ["inputs"],
  },
  deadline: {
    title: "Deadline",
    description: "An execution fails if it has not ended within this time.",
  },
  on_failure: {
    title: "Failure handler",
    description: "The ID of a workflow that starts when an execution fails.",
  },
  finally: {
    title: "Finally step",
    description: "A step without an incoming edge. It runs at the end, whatever the outcome.",
  },
  debounce: {
    title: "Debounce starts",
    description: "Combines a burst of starts into one execution with the latest inputs.",
    "x-begins": { wait: "5s", max_wait: "1m" },
    properties: { wait: { title: "Wait after the latest start" }, max_wait: { title: "Maximum wait" } },
  },
  batch: {
    title: "Batch starts",
    description: "Combines starts into one execution, which reads them from `inputs.batch`.",
    "x-begins": { size: 100, wait: "10s" },
    properties: { size: { title: "Batch size" }, wait: { title: "Maximum wait" } },
  },
}

export const LIFECYCLE_FIELDS = Object.keys(LIFECYCLE_LABELS)
/** These fields of a step's policy are edited with the step's edges. */
export const UNDO_FIELDS = ["undo", "undo_if_in_doubt"]
const LANGUAGE_2_FIELDS = ["concurrency", "rate", "fairness", "hedge"]

function withLabels(schema: Schema, labels: Schema = { "x-rare": true }): Schema {
  const whole = { ...schema, "x-rare": false, description: "", ...labels }
  const { properties } = schema
  if (!properties) return whole
  const names = Object.keys({ ...labels.properties, ...properties }).filter((name) => name in properties)
  const fields = names.map((name) => [name, withLabels(properties[name], labels.properties?.[name])])
  return { ...whole, properties: Object.fromEntries(fields) }
}

interface PolicyFormProps {
  value: Record<string, Json>
  onChange: (value: Record<string, Json>) => void
  fieldErrors: FieldError[]
  /** The part of the workflow's policy to edit. By default, the form edits a step's policy. */
  part?: "lifecycle" | "limits"
}

const POLICY_PARENT = { field: "policy", hasTemplates: false }

export function PolicyForm({ part, ...props }: PolicyFormProps) {
  const { schemas, level, graph } = useEditor()
  const given = part ? schemas.workflow_policy : schemas.policy
  const labels = useMemo(() => {
    if (part !== "lifecycle") return part ? WORKFLOW_POLICY_LABELS : STEP_POLICY_LABELS
    const targets = new Set(graph.edges.map(({ target }) => target))
    const choices = graph.steps.map(({ id }) => id).filter((id) => !targets.has(id))
    return { ...LIFECYCLE_LABELS, finally: { ...LIFECYCLE_LABELS.finally, "x-choices": choices } }
  }, [part, part && graph])
  const schema = useMemo(() => given && withLabels(given, { properties: labels }), [given, labels])
  if (!schema) return <p className="hint">Loading…</p>
  const unsupported = level === 1 ? LANGUAGE_2_FIELDS.filter((name) => !Object.hasOwn(props.value, name)) : []
  const skip = part
    ? Object.keys(schema.properties ?? {}).filter(
        (name) => LIFECYCLE_FIELDS.includes(name) !== (part === "lifecycle"),
      )
    : [...UNDO_FIELDS, ...unsupported]
  return <SchemaForm {...props} schema={schema} skip={skip} within={POLICY_PARENT} />
}
