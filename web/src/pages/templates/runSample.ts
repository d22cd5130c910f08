/** Starts a test run of a template with one of its samples. */

import { apiPath, ENDED, get, post } from "../../api"
import {
  type ParameterValues,
  type TemplateRef,
  type SampleOutcome,
  templateApiPath,
} from "../../templates/types"

const WAITS_MAX = 10 // each wait lasts up to 30 s

/** Run a sample, and wait for its outcome. Throws a `Problem` if it is rejected or would need four-eyes approval. */
export async function runSample(
  template: TemplateRef,
  sample: string,
  answers: ParameterValues = {},
): Promise<SampleOutcome> {
  let outcome = await post<SampleOutcome>(`${templateApiPath(template)}/try`, {
    sample,
    answers,
    asks_others: false,
  })
  for (let waits = 0; !ENDED.has(outcome.status); waits++) {
    if (waits === WAITS_MAX)
      throw new Error(`The test run ${outcome.id} did not finish in time. Its status is ${outcome.status}.`)
    outcome = await get<SampleOutcome>(`${apiPath("trials", outcome.id, "verdict")}?wait_s=30`)
  }
  return outcome
}
