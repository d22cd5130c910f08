/**
 * Saves token requests that need four-eyes approval, so that their forms can be prefilled.
 *
 * The cluster does not create a token on approval; the requester must send the same request again. The body is
 * stored in the tab, so do not use this for bodies that contain a secret.
 */

import { post, ApprovalRequired } from "../api"
import { useRoute } from "../route"

const storageKeyOf = (request: string) => `thaiyyal.asked.${request}`

/** Return the body of a change request, if it was sent from this tab. */
export const savedRequestBody = <T>(request: string) =>
  JSON.parse(sessionStorage.getItem(storageKeyOf(request)) ?? "null") as T | null

/** Return the saved body of the change request named in the URL, as in `?again=rq-17`. */
export function useResubmittedBody<T>() {
  const request = useRoute().query.get("again")
  return request ? savedRequestBody<T>(request) : null
}

/** Create a token and return its text. If approval is required, save the body and rethrow. */
export const makeToken = async (path: string, body: unknown) => (await requestToken(path, body)).text

/** Create a token like `makeToken`, and also return the node's warnings about it. */
export async function requestToken(path: string, body: unknown) {
  try {
    return await post<{ text: string; notes?: string[] }>(path, body)
  } catch (error) {
    if (error instanceof ApprovalRequired)
      sessionStorage.setItem(storageKeyOf(error.request), JSON.stringify(body))
    throw error
  }
}
