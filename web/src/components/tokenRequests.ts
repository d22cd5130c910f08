/** Calls that make a token are not carried out when others have agreed: whoever asked sends the same again. The
 * tab keeps their fields, so that nobody has to remember them. Not for bodies that hold a secret. */

import { post, ApprovalRequired } from "../api"
import { useRoute } from "../route"

const storageKeyOf = (request: string) => `thaiyyal.asked.${request}`

/** The body of this request, if it was sent in this tab. */
export const savedRequestBody = <T>(request: string) =>
  JSON.parse(sessionStorage.getItem(storageKeyOf(request)) ?? "null") as T | null

/** The body of the request that the address names: `?again=rq-17`. */
export function useResubmittedBody<T>() {
  const request = useRoute().query.get("again")
  return request ? savedRequestBody<T>(request) : null
}

/** The text of the token. */
export async function makeToken(path: string, body: unknown): Promise<string> {
  try {
    return (await post<{ text: string }>(path, body)).text
  } catch (error) {
    if (error instanceof ApprovalRequired)
      sessionStorage.setItem(storageKeyOf(error.request), JSON.stringify(body))
    throw error
  }
}
