/** A template on one of its samples: a trial on the node. */

import { apiPath, ENDED, get, post } from "../../api"
import {
  type ParameterValues,
  type TemplateRef,
  type SampleOutcome,
  templateApiPath,
} from "../../templates/types"

const WAITS_MAX = 10 // of 30 s each

/** Throws a Problem, also where others would have to agree to it. */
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
      throw new Error(`The trial ${outcome.id} has not ended: it is ${outcome.status}.`)
    outcome = await get<SampleOutcome>(`${apiPath("trials", outcome.id, "verdict")}?wait_s=30`)
  }
  return outcome
}
