/** Requests that the node refuses without explicit consent, for example because they could repeat a write. */

import { post, Problem } from "./api"
import { renderInlineCode } from "./components/basics"
import { askToConfirm } from "./components/Confirmation"
import { sentence } from "./format"

/** Show the node's reasons in a dialog, and return whether the user agrees. */
export const askConsent = (reasons: string[]) =>
  askToConfirm({
    title: "Confirm this action",
    button: "Continue anyway",
    wide: true,
    children: reasons.map((reason, index) => (
      <p key={index} className="note wait">
        {renderInlineCode(sentence(reason))}
      </p>
    )),
  })

/** Return the request field that gives the missing consent, or undefined for any other error. */
export const consentField = (error: unknown) =>
  error instanceof Problem && error.code === "consent_required" ? error.places[0]?.path : undefined

/** Send a request. If the node requires consent, show its reason, and send the request again if the user agrees. */
export async function withConsent<T>(body: object, send: (body: object) => Promise<T>): Promise<T> {
  try {
    return await send(body)
  } catch (error) {
    const field = consentField(error)
    if (!field || (body as Record<string, unknown>)[field] === true) throw error
    const { status, code, message } = error as Problem
    if (!(await askConsent([message]))) throw new Problem(status, code, "Cancelled. Nothing was changed.")
    return withConsent({ ...body, [field]: true }, send)
  }
}

export function postWithConsent<T = unknown>(path: string, body: object = {}): Promise<T> {
  return withConsent(body, (sent) => post<T>(path, sent))
}
