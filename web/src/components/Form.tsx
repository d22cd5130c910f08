/** A form that ignores repeated clicks while submitting, and preserves its input if the node rejects it. */

import { type ReactNode, useEffect, useRef, useState } from "react"
import { newIdempotencyKey, type Problem, ApprovalRequired } from "../api"
import { refetchAfterAction } from "../live"
import { ProblemNote, showToast } from "./basics"

/**
 * Return a function that gives a request body its idempotency key. Resending the same body reuses the key, so it
 * takes effect once.
 */
export function useIdempotencyKey() {
  const last = useRef({ text: "", key: "" })
  return (body: unknown) => {
    const text = JSON.stringify(body)
    if (text !== last.current.text) last.current = { text, key: newIdempotencyKey() }
    return last.current.key
  }
}

/** Move the focus to the link, because the focused submit button has been removed. */
const focusLink = (box: HTMLElement | null) => box?.querySelector("a")?.focus()

interface FormProps {
  /**
   * Submits the form, given the value of the clicked button. Returns the text of a toast, or "" to leave the form
   * open.
   */
  work: (button: string) => Promise<string>
  onDone: () => void
  children: ReactNode
}

export function Form({ work, onDone, children }: FormProps) {
  const [problem, setProblem] = useState<Problem>()
  const [isBusy, setBusy] = useState(false)
  const isSubmitting = useRef(false) // A second click can arrive before the next render.
  const form = useRef<HTMLFormElement>(null)
  useEffect(() => {
    // In a long form, the error may be off screen.
    if (problem) form.current?.lastElementChild?.scrollIntoView({ block: "nearest" })
  }, [problem])
  const run = async (button: string) => {
    if (isSubmitting.current) return
    isSubmitting.current = true
    setBusy(true)
    setProblem(undefined)
    try {
      const done = await work(button)
      if (done) {
        showToast(done)
        onDone()
      }
    } catch (error) {
      setProblem(error as Problem)
    }
    refetchAfterAction()
    isSubmitting.current = false
    setBusy(false)
  }
  if (problem instanceof ApprovalRequired && !problem.sendAgain)
    // Hide the form, because resubmitting would create another change request.
    return (
      <div ref={focusLink}>
        <ProblemNote problem={problem} />
      </div>
    )
  return (
    <form
      ref={form}
      aria-busy={isBusy}
      onSubmit={(event) => {
        event.preventDefault()
        event.stopPropagation() // React would bubble it to the form that opened this dialog.
        const button = (event.nativeEvent as SubmitEvent).submitter
        void run(button instanceof HTMLButtonElement ? button.value : "")
      }}
      onKeyDown={(event) => {
        if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return
        event.preventDefault()
        const form = event.currentTarget
        if (!form.contains(event.target as Node)) return
        const button = form.querySelector<HTMLButtonElement>(
          "footer .primary, footer .danger:last-child:not([type=button])",
        )
        if (!button?.disabled) form.requestSubmit(button)
      }}
    >
      {children}
      <ProblemNote problem={problem} />
    </form>
  )
}
