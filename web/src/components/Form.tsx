/** What a dialog asks: sent once however often one clicks, and kept as it is when the node refuses it. */

import { type ReactNode, useEffect, useRef, useState } from "react"
import { newIdempotencyKey, type Problem, ApprovalRequired } from "../api"
import { ProblemNote, showToast } from "./basics"

/** The key of what is sent. The same once more, after no answer, has the same: then it happens once. */
export function useIdempotencyKey() {
  const last = useRef({ text: "", key: "" })
  return (body: unknown) => {
    const text = JSON.stringify(body)
    if (text !== last.current.text) last.current = { text, key: newIdempotencyKey() }
    return last.current.key
  }
}

/** Whoever works by keys had the button, which is gone. */
const focusLink = (box: HTMLElement | null) => box?.querySelector("a")?.focus()

interface FormProps {
  /** Does it; gets the value of the button that was chosen. What it gives is said at the edge of the window; nothing
   * where there is more to do in the form. */
  work: (button: string) => Promise<string>
  onDone: () => void
  children: ReactNode
}

export function Form({ work, onDone, children }: FormProps) {
  const [problem, setProblem] = useState<Problem>()
  const [isBusy, setBusy] = useState(false)
  const isSubmitting = useRef(false) // a second click may come before the first one is drawn
  const form = useRef<HTMLFormElement>(null)
  useEffect(() => {
    if (problem) form.current?.lastElementChild?.scrollIntoView({ block: "nearest" }) // below a long form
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
    isSubmitting.current = false
    setBusy(false)
  }
  if (problem instanceof ApprovalRequired && !problem.sendAgain)
    // sent again it would be another request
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
        event.stopPropagation() // React would hand it on to the form that has opened this one's dialog
        const button = (event.nativeEvent as SubmitEvent).submitter
        void run(button instanceof HTMLButtonElement ? button.value : "")
      }}
      onKeyDown={(event) => {
        if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return
        event.preventDefault()
        const form = event.currentTarget
        if (!form.contains(event.target as Node)) return
        const button = form.querySelector<HTMLButtonElement>("footer .primary, footer .danger:only-child")
        if (!button?.disabled) form.requestSubmit(button)
      }}
    >
      {children}
      <ProblemNote problem={problem} />
    </form>
  )
}
