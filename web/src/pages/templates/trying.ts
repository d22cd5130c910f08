/** A template on one of its samples: a trial on the node. */

import { at, ENDED, get, post } from "../../api"
import { type Answers, type Named, type Outcome, templateAt } from "../../templates/shapes"

const WAITS_MAX = 10 // of 30 s each

/** Throws a Problem, also where others would have to agree to it. */
export async function tried(template: Named, sample: string, answers: Answers = {}): Promise<Outcome> {
  let outcome = await post<Outcome>(`${templateAt(template)}/try`, { sample, answers, asks_others: false })
  for (let waits = 0; !ENDED.has(outcome.status); waits++) {
    if (waits === WAITS_MAX)
      throw new Error(`The trial ${outcome.id} has not ended: it is ${outcome.status}.`)
    outcome = await get<Outcome>(`${at("trials", outcome.id, "verdict")}?wait_s=30`)
  }
  return outcome
}
