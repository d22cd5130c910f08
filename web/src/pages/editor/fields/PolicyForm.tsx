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
  title: "For each",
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
    title: "Try again when it fails",
    "x-begins": { max_attempts: 3 },
    properties: {
      max_attempts: { title: "Attempts in all" },
      initial_interval_s: { title: "First pause, in seconds" },
      max_interval_s: advancedField("Longest pause, in seconds"),
      multiplier: advancedField("Each pause is so many times longer"),
      jitter: advancedField("Share of a pause that is left to chance", "From 0 to 1."),
      non_retryable: advancedField("Errors that are not tried again", "Their codes"),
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
      key: keyField("An expression: each of its values has a limit of its own."),
      on_full: advancedField("What happens to the others"),
      scope: advancedField("Scope of the key"),
    },
  },
  rate: {
    title: "Only so often",
    "x-begins": { per_second: 10 },
    properties: {
      per_second: { title: "Times in a second" },
      key: keyField("An expression: each of its values has a rate of its own."),
      burst: advancedField("Times in a burst"),
    },
  },
  resources: {
    ...advancedField(
      "Reserve processors and memory",
      "The step gets a runner to itself, on a node that has room.",
    ),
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
  priority: advancedField("Priority", "From 0 to 9; 9 goes first."),
  labels: advancedField("Node labels", "Only nodes that have all of them run the step."),
  region: advancedField("Region", "Only nodes of this region run the step."),
  prefer: advancedField("Preferred regions", "Tried in this order while they have room; else the nearest."),
  effect: advancedField("Effect", "Whether it may run twice after a crash: pure and read may."),
  schedule_to_start_s: advancedField("Wait for a worker, in seconds"),
  heartbeat_s: advancedField("Heartbeat, in seconds", "An attempt that is silent for so long is lost."),
  fairness: {
    ...advancedField("Share the workers fairly"),
    "x-begins": {},
    properties: {
      key: keyField("An expression: each of its values has a share."),
      weight: { title: "Weight" },
    },
  },
  hedge: advancedField(
    "Hedge",
    "A second worker may run it when it takes longer than 95 of 100 did. Not for writes.",
  ),
}

const WORKFLOW_POLICY_LABELS: Record<string, Schema> = {
  labels: {
    title: "Node labels",
    description:
      "Only nodes that have all of them run its steps: `code` and `42` for those with `--labels code=42`.",
  },
  region: advancedField("Region", "Only nodes of this region run its steps."),
  prefer: STEP_POLICY_LABELS.prefer,
  concurrency: {
    ...STEP_POLICY_LABELS.concurrency,
    properties: { ...STEP_POLICY_LABELS.concurrency.properties, max: { title: "Executions at once" } },
  },
  rate: {
    ...STEP_POLICY_LABELS.rate,
    properties: {
      ...STEP_POLICY_LABELS.rate.properties,
      per_second: { title: "Starts in a second" },
      burst: advancedField("Starts in a burst"),
    },
  },
}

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
  /** Whether to edit the workflow's policy, which applies to whole executions. */
  isOfWorkflow?: boolean
}

const POLICY_PARENT = { field: "policy", hasTemplates: false }

export function PolicyForm({ isOfWorkflow, ...props }: PolicyFormProps) {
  const { schemas, level } = useEditor()
  const given = isOfWorkflow ? schemas.workflow_policy : schemas.policy
  const properties = isOfWorkflow ? WORKFLOW_POLICY_LABELS : STEP_POLICY_LABELS
  const schema = useMemo(() => withLabels(given ?? {}, { properties }), [given, properties])
  const skip = level === 1 ? LANGUAGE_2_FIELDS.filter((name) => !Object.hasOwn(props.value, name)) : []
  return <SchemaForm {...props} schema={schema} skip={skip} within={POLICY_PARENT} />
}
