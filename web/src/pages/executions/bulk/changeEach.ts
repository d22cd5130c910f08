/** Applies one action to many executions, and reports the outcome in a toast. */

import { ApprovalRequired, type Problem } from "../../../api"
import { showToast } from "../../../components/basics"
import { askConsent, consentField } from "../../../consent"
import { count, pluralize, shortId } from "../../../format"
import { href } from "../../../route"

const CONCURRENT_REQUESTS_MAX = 6

export const REASON = { reason: "from the console" }

/** Call `work` for each item, a few at a time. */
export async function forEachLimited<T>(items: T[], work: (item: T) => Promise<unknown>) {
  const left = items.values()
  const drain = async () => {
    for (const item of left) await work(item)
  }
  await Promise.all(Array.from({ length: CONCURRENT_REQUESTS_MAX }, drain))
}

/**
 * Call `change` for each execution. One dialog asks for all consents that the node requires, and `change` is then
 * called again with the fields that give them. `done` completes the sentence "2 executions …".
 */
export async function changeEach(
  ids: string[],
  done: string,
  change: (id: string, consent: object) => Promise<unknown>,
) {
  const refused = new Map<string, Problem>()
  const consents = new Map<string, object>()
  let waits = 0
  const attempt = async (id: string) => {
    const field = consentField(refused.get(id))
    if (field) consents.set(id, { ...consents.get(id), [field]: true })
    refused.delete(id)
    await change(id, consents.get(id) ?? {}).catch((problem) =>
      problem instanceof ApprovalRequired ? ++waits : refused.set(id, problem),
    )
  }
  for (let next = ids; next.length;) {
    await forEachLimited(next, attempt)
    next = ids.filter((id) => {
      const field = consentField(refused.get(id))
      return field && !(field in (consents.get(id) ?? {}))
    })
    const reasons = next.map((id) => `Execution ${shortId(id)}: ${refused.get(id)!.message}`)
    if (next.length && !(await askConsent(reasons))) break
  }
  const changed = ids.length - refused.size - waits
  if (changed) showToast(`${pluralize(changed, "execution")} ${done}`)
  const ofAll = `of ${pluralize(ids.length, "execution")}`
  const [[id, problem] = []] = refused
  if (id && problem) {
    const cause = consentField(problem) ? "" : `. ${shortId(id)}: ${problem.message}`
    showToast(`${count(refused.size)} ${ofAll} not changed${cause}`, { bad: true, problem })
  }
  if (waits)
    showToast(`Approval is required for ${count(waits)} ${ofAll}.`, {
      link: { title: "View approvals", target: href(["approvals"]) },
    })
}
