/** Pure functions that describe optimizer suggestions. */

import { count, pluralize } from "../../../format"
import { renderInlineCode } from "../../../components/inlineCode"
import type { SuggestionKindStats, ExperimentPlan, OptimizerState } from "./types"

/** Join items as in "1, 2 and 4". */
export const formatList = (parts: (number | string)[]) =>
  [parts.slice(0, -1).join(", "), parts.at(-1)].filter(Boolean).join(" and ")

export const nameSuggestions = (numbers: number[]) =>
  `suggestion${numbers.length === 1 ? "" : "s"} ${formatList(numbers)}`

/** Render the node's text with inline code, replacing its ASCII arrows with "→". */
export const renderSuggestionText = (text: string) =>
  renderInlineCode(text).map((part) => (typeof part === "string" ? part.replaceAll(" -> ", " → ") : part))

export const renderPrediction = (text: string) =>
  renderSuggestionText(text.replace(/ for [\d.]+ %$/, "$& of executions"))

const UNITS: [seconds: number, name: string][] = [
  [86_400, "day"],
  [3600, "hour"],
  [60, "minute"],
]

/** Format an estimated duration in the largest unit that fits at least twice. */
export function approximateDuration(seconds: number): string {
  const [size, name] = UNITS.find(([size]) => seconds >= 2 * size) ?? [1, "second"]
  return pluralize(Math.max(1, Math.round(seconds / size)), name)
}

export function describePlanDuration({ takes_s, executions_a_day: rate }: ExperimentPlan): string {
  if (takes_s === null) return "The duration is unknown, because this workflow has no recent executions."
  const daily = rate < 1 ? "less than one execution" : pluralize(Math.round(rate), "execution")
  return `The test takes at least ${approximateDuration(takes_s)}, at ${daily} a day.`
}

export const describeTrackRecord = (kind: SuggestionKindStats | undefined) =>
  kind?.tried ? `${count(kind.kept)} of ${pluralize(kind.tried, "test")} succeeded` : "no recent tests"

export function explainNoSuggestions(of: OptimizerState): [title: string, text: string] {
  const { version, executions, executions_min: least } = of
  if (!of.looked_at) return ["No suggestions yet", `Version ${version} has not been analyzed.`]
  if (of.problems.length) return ["The analysis is incomplete", "Some suggestions may be missing."]
  if (of.is_stale)
    return ["No suggestions yet", "The latest executions are not included yet. Analyze again in a minute."]
  const has = `${executions ? pluralize(executions, "execution") : "no executions"} in the last 14 days`
  if (executions < least)
    return [
      "No suggestions yet",
      `Version ${version} has had ${has}. The analysis needs at least ${count(least)}, and most suggestions need several hundred.`,
    ]
  return ["No suggestions", `Version ${version} has had ${has}. The analysis found nothing to improve.`]
}
