/** Requests that the node refuses without explicit consent, because they could repeat a write. */

import { post, Problem } from "./api"
import { sentence } from "./format"

/** Post a request. If the node requires consent, show its reason, and send the request again if the user agrees. */
export async function postWithConsent<T = unknown>(path: string, body: object = {}): Promise<T> {
  try {
    return await post<T>(path, body)
  } catch (error) {
    const field = error instanceof Problem && error.code === "consent_required" && error.places[0]?.path
    if (!field) throw error
    if (!window.confirm(`${sentence(error.message)}\n\nContinue?`))
      throw new Problem(error.status, error.code, "Cancelled. Nothing was changed.")
    return post<T>(path, { ...body, [field]: true })
  }
}
