/** Requests that the node refuses without explicit consent, for example because they could repeat a write. */

import { useEffect, useState } from "react"
import { post, Problem } from "./api"
import { Dialog, renderInlineCode } from "./components/basics"
import { sentence } from "./format"

interface Prompt {
  id: number
  reasons: string[]
  resolve: (isGiven: boolean) => void
}

let show = (prompt: Prompt) => prompt.resolve(false)
let lastPromptId = 0

/** Show the node's reasons in a dialog, and return whether the user agrees. */
export const askConsent = (reasons: string[]) =>
  new Promise<boolean>((resolve) => show({ id: ++lastPromptId, reasons, resolve }))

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

/** Shows the prompts of `askConsent`, one at a time. The first button cancels, so Enter never gives consent. */
export function ConsentDialog() {
  const [[prompt], setPrompts] = useState<Prompt[]>([])
  useEffect(() => {
    show = (added) => setPrompts((before) => [...before, added])
  }, [])
  if (!prompt) return null
  const decide = (isGiven: boolean) => {
    prompt.resolve(isGiven)
    setPrompts((before) => before.filter((each) => each !== prompt))
  }
  return (
    <Dialog key={prompt.id} title="Confirm this action" onClose={() => decide(false)} wide>
      {prompt.reasons.map((reason, index) => (
        <p key={index} className="note wait">
          {renderInlineCode(sentence(reason))}
        </p>
      ))}
      <footer>
        <button onClick={() => decide(false)}>Cancel</button>
        <button className="danger" onClick={() => decide(true)}>
          Continue anyway
        </button>
      </footer>
    </Dialog>
  )
}
