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
  if (takes_s === null) return "Nobody can say how long it takes: nothing has started this workflow lately."
  const daily = rate < 1 ? "less than one execution" : pluralize(Math.round(rate), "execution")
  return `It takes at least ${approximateDuration(takes_s)}, at ${daily} a day.`
}

export const describeTrackRecord = (kind: SuggestionKindStats | undefined) =>
  kind?.tried
    ? `${count(kind.kept)} of ${pluralize(kind.tried, "promise")} kept`
    : "none has been tried lately"

export function explainNoSuggestions(of: OptimizerState): [title: string, text: string] {
  const { version, executions, executions_min: least } = of
  if (!of.looked_at) return ["Nothing to suggest yet", `The rules have not looked at version ${version}.`]
  if (of.problems.length) return ["The look is incomplete", "There may be something to suggest."]
  if (of.is_stale)
    return ["Nothing to suggest yet", "The newest executions do not count yet: look again in a minute."]
  const has = `${executions ? pluralize(executions, "execution") : "no executions"} in the last 14 days`
  if (executions < least)
    return [
      "Nothing to suggest yet",
      `Version ${version} has had ${has}. The rules need ${count(least)} at least, and most of them some hundreds.`,
    ]
  return ["Nothing to suggest", `Version ${version} has had ${has}, and they speak for no change.`]
}
