/** Summarizes a comparison as a headline and a list of causes. */

import { count } from "../../format"
import { type Format, numberText, secondsText, formatSigned } from "./format"
import type { ComparisonResponse, Difference, StepComparison } from "./types"

const CAUSES_MAX = 5
/**
 * The smallest cause to report, as a fraction of the largest one or of the total change.
 *
 * With many executions even tiny changes are statistically significant, and they would hide the important ones.
 */
const CAUSE_SHARE_MIN = 0.05

export const isSignificant = ({ verdict }: Difference) => verdict === "higher" || verdict === "lower"

export const formatComparison = (format: Format, { a, b }: Difference) => `${format(b)} vs. ${format(a)}`

export function headlineOf({ workflow, a, b, mean_s: mean }: ComparisonResponse): string {
  const name = a.version === b.version ? workflow : `Version ${b.version} of ${workflow}`
  if (mean.verdict === "too_few") return `${workflow}: ${mean.text}.`
  if (!isSignificant(mean))
    return `${name}: ${mean.text} in mean duration (${formatComparison(secondsText, mean)}).`
  const percent: Format = (share) => `${count(Math.round(share! * 100) || 0)} %`
  const part = mean.a ? ` (${formatSigned(percent, mean.difference! / mean.a)})` : ""
  return `${name} is ${mean.verdict === "higher" ? "slower" : "faster"}: mean duration ${formatComparison(secondsText, mean)}${part}.`
}

/**
 * Return whether the mean changed because of how often steps run, rather than how long they take.
 *
 * For example, a higher share of large orders does not mean that the version is slower.
 */
export const isCausedByMixOnly = ({ mean_s: mean, split }: ComparisonResponse) =>
  isSignificant(mean) &&
  split?.mix.verdict === mean.verdict &&
  !isSignificant(split.slower) &&
  Math.abs(split.mix.difference!) > Math.abs(mean.difference!) / 2

/** Return the causes of the change in mean duration, each with its effect in seconds, largest first. */
export function causesOf({
  mean_s: mean,
  steps,
  split,
}: ComparisonResponse): { seconds: number; text: string }[] {
  if (mean.verdict === "too_few" || !split) return []
  const isAddedOrRemoved = (step: StepComparison) => !step.attempts_a || !step.attempts_b
  const addedOrRemoved = steps
    .filter(isAddedOrRemoved)
    .map(({ step, attempts_a }) => `${step} was ${attempts_a ? "removed" : "added"}`)
  const more =
    addedOrRemoved.length > CAUSES_MAX ? ` and ${count(addedOrRemoved.length - CAUSES_MAX)} more` : ""
  const causes = [
    ...steps.filter((step) => !isAddedOrRemoved(step)).map((step) => causeOf(step, mean)),
    { seconds: split.other_steps_s, text: addedOrRemoved.slice(0, CAUSES_MAX).join(", ") + more },
    {
      seconds: split.outside_steps_s,
      text: isSignificant(mean) ? "waiting time outside steps" : "",
    },
  ]
    .filter(({ text }) => text)
    .sort((one, other) => Math.abs(other.seconds) - Math.abs(one.seconds))
  const greatest = Math.max(Math.abs(mean.difference!), Math.abs(causes[0]?.seconds ?? 0))
  return causes.slice(0, CAUSES_MAX).filter(({ seconds }) => Math.abs(seconds) > greatest * CAUSE_SHARE_MIN)
}

function causeOf(step: StepComparison, mean: Difference) {
  const text = describeStepChange(step)
  if (text || !isSignificant(mean)) return { seconds: step.slower_s + step.mix_s, text }
  // This step is unchanged, but a parallel step has changed.
  const how = step.mix_s > 0 ? "more" : "less"
  return { seconds: step.mix_s, text: `${step.step}: ${how} time on the critical path` }
}

function describeStepChange(step: StepComparison): string {
  const { time_per_attempt_s: time, attempts_per_execution: frequency } = step
  // Omit a speed change that is negligible compared to the mix, as when a loop has many more items.
  const isSpeedRelevant =
    isSignificant(time) && Math.abs(step.slower_s) >= Math.abs(step.mix_s) * CAUSE_SHARE_MIN
  const changes = [
    isSpeedRelevant && `an attempt takes ${formatComparison(secondsText, time)}`,
    isSignificant(frequency) && `attempts per execution: ${formatComparison(numberText, frequency)}`,
  ].filter(Boolean)
  return changes.length ? `${step.step}: ${changes.join("; ")}` : ""
}
