/** Requests that the node refuses without explicit consent, for example because they could repeat a write. */

import { post, Problem } from "./api"
import { sentence } from "./format"

/** Send a request. If the node requires consent, show its reason, and send the request again if the user agrees. */
export async function withConsent<T>(body: object, send: (body: object) => Promise<T>): Promise<T> {
  try {
    return await send(body)
  } catch (error) {
    const field = error instanceof Problem && error.code === "consent_required" && error.places[0]?.path
    if (!field || (body as Record<string, unknown>)[field] === true) throw error
    if (!window.confirm(`${sentence(error.message)}\n\nContinue?`))
      throw new Problem(error.status, error.code, "Cancelled. Nothing was changed.")
    return withConsent({ ...body, [field]: true }, send)
  }
}

export function postWithConsent<T = unknown>(path: string, body: object = {}): Promise<T> {
  return withConsent(body, (sent) => post<T>(path, sent))
}
