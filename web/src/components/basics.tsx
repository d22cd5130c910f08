/** Basic components shared by all pages, such as dialogs, tabs, error notes and toasts. */

import { ChevronRight, Copy, X } from "lucide-react"
import { type ReactNode, useEffect, useRef, useState } from "react"
import { createPortal } from "react-dom"
import { onFreshLogin, type Problem, ApprovalRequired } from "../api"
import { count, shortId, words } from "../format"
import { refetchAfterAction } from "../live"
import { goToIssuer, describeProblem } from "../login"
import { href } from "../route"
import { renderInlineCode } from "./inlineCode"
import { useSession } from "../session"

export function StatusMark({ status, text = true }: { status: string; text?: boolean }) {
  return (
    <span className={`status is-${status}`}>
      <i aria-hidden="true" />
      {text ? words(status) : <span className="unseen">{words(status)}</span>}
    </span>
  )
}

export function Empty({ title, children }: { title: string; children?: ReactNode }) {
  return (
    <div className="empty">
      <strong>{title}</strong>
      {children && <div>{children}</div>}
    </div>
  )
}

export { renderInlineCode }

/** Return the link to a pending change request. */
const linkOf = ({ request }: ApprovalRequired): Link => ({
  title: `Request ${request}`,
  target: href(["approvals", request]),
})

/** Prompts the user to re-authenticate. Inside a form or dialog, the issuer opens in a new tab to preserve the input. */
function FreshLogin({ problem }: { problem: Problem }) {
  const { who } = useSession()
  const [resolved, setResolved] = useState<Problem>()
  const [refusal, setRefusal] = useState("")
  useEffect(() => onFreshLogin(() => setResolved(problem)), [problem])
  if (resolved === problem) return "You have logged in again. Retry the action."
  const leave = (isAside: boolean) => {
    setRefusal("")
    goToIssuer({ isAside, isFresh: true }).catch((failure: Problem) => setRefusal(describeProblem(failure)))
  }
  return (
    <span className="fresh">
      <span>
        <strong>This action requires a recent login.</strong>{" "}
        {renderInlineCode(problem.message.replace(/^./, (first) => first.toUpperCase()))}.
        {who.method !== "jwt" && <> {renderInlineCode(problem.advice)}</>}
      </span>
      {who.method === "jwt" && (
        <button type="button" onClick={({ currentTarget }) => leave(!!currentTarget.closest("form, dialog"))}>
          Log in again
        </button>
      )}
      {refusal && <small className="bad">{refusal}</small>}
    </span>
  )
}

export function ProblemNote({ problem }: { problem: Problem | undefined }) {
  if (!problem) return null
  if (problem.wantsFreshLogin)
    return (
      <p className="note wait" role="alert">
        <FreshLogin problem={problem} />
      </p>
    )
  if (problem instanceof ApprovalRequired) {
    const { title, target } = linkOf(problem)
    return (
      <p className="note wait" role="status">
        {problem.message} <a href={target}>{title}</a>
      </p>
    )
  }
  const others = (problem.places ?? []).filter(({ message }) => !problem.message.includes(message))
  return (
    <div className="note bad" role="alert">
      <strong>{renderInlineCode(problem.message.replace(/(?<![.?!])$/, "."))}</strong>{" "}
      {renderInlineCode(problem.advice ?? "")}
      {others.length > 0 && (
        <ul>
          {others.slice(0, 20).map(({ path, message }) => (
            <li key={path + message}>
              {message.includes(path) ? "" : `${path}: `}
              {renderInlineCode(message)}
            </li>
          ))}
        </ul>
      )}
    </div>
  )
}

/** Copy text to the clipboard. Falls back to `execCommand`, because the Clipboard API requires HTTPS or localhost. */
export async function copy(text: string, beside: HTMLElement) {
  if (navigator.clipboard) return navigator.clipboard.writeText(text)
  const field = document.createElement("textarea")
  field.value = text
  beside.after(field) // Text outside a modal dialog cannot be selected.
  field.select()
  const isDone = document.execCommand("copy")
  field.remove()
  beside.focus()
  if (!isDone) throw new Error("The browser blocked copying. Select the text and press Ctrl+C.")
}

export function CopyButton({ text, label }: { text: string | (() => string); label: string }) {
  return (
    <button
      type="button"
      className="icon quiet"
      aria-label={label}
      title={label}
      onClick={(event) => {
        event.stopPropagation()
        const { currentTarget } = event
        void runWithToast("Copied", () => copy(typeof text === "string" ? text : text(), currentTarget))
      }}
    >
      <Copy size={13} />
    </button>
  )
}

export const CommandLine = ({ text, label = "Copy command" }: { text: string; label?: string }) => (
  <div className="command to-copy">
    <span>{text}</span>
    <CopyButton text={text} label={label} />
  </div>
)

/** Shows a shortened execution ID, with a button that copies the full ID. */
export function ExecutionId({ id, href }: { id: string; href?: string }) {
  const short = shortId(id)
  return (
    <span className="id">
      {href ? (
        <a className="mono quiet" href={href} title={id}>
          {short}
        </a>
      ) : (
        <span className="mono" title={id}>
          {short}
        </span>
      )}
      <CopyButton text={id} label={`Copy ID ${id}`} />
    </span>
  )
}

/** Renders text with its execution IDs as links. */
export const Linked = ({ text }: { text: string }) =>
  text
    .split(/\b([0-9a-f]{26})\b/)
    .map((part, index) =>
      index % 2 ? <ExecutionId key={index} id={part} href={href(["executions", part])} /> : part,
    )

interface DialogProps {
  title: string
  onClose: () => void
  children: ReactNode
  wide?: boolean
}

export function Dialog({ title, onClose, children, wide }: DialogProps) {
  const dialog = useRef<HTMLDialogElement>(null)
  const [isDirty, setDirty] = useState(false)
  const [isConfirming, setConfirming] = useState(false)
  useEffect(() => {
    const before = document.activeElement
    dialog.current?.showModal()
    dialog.current?.querySelector<HTMLElement>("input:not([hidden]), textarea, select")?.focus()
    return () => (before as HTMLElement | null)?.focus()
  }, [])
  return createPortal(
    <dialog
      ref={dialog}
      className={wide ? "wide" : ""}
      aria-label={title}
      onClose={({ target }) => target === dialog.current && onClose()} // Ignore nested dialogs.
      onInput={() => setDirty(true)}
      onCancel={(event) => {
        const isForm = !!dialog.current?.querySelector("form")
        // A dismissed file picker also fires this event.
        if (event.target !== dialog.current || !isForm || !isDirty || isConfirming) return
        event.preventDefault()
        setConfirming(true)
      }}
    >
      <header>
        <h2>{title}</h2>
        <button
          type="button"
          className="icon quiet"
          aria-label="Close"
          onClick={() => dialog.current?.close()}
        >
          <X size={16} />
        </button>
      </header>
      {isConfirming && (
        <p className="note" role="status">
          Press Escape again to close this dialog and discard your changes.
        </p>
      )}
      {children}
    </dialog>,
    document.body,
  )
}

/** Shows how many items a truncated list omits. */
export const More = ({ left, of }: { left: number; of: string }) =>
  left > 0 && (
    <p className="hint">
      and {count(left)} more {left === 1 ? of : `${of}s`}
    </p>
  )

export function Tabs<T extends string>(props: {
  tabs: readonly (readonly [T, ReactNode])[]
  chosen: T
  onChoose: (tab: T) => void
  label: string
}) {
  const move = (step: number) => {
    const index = props.tabs.findIndex(([tab]) => tab === props.chosen)
    props.onChoose(props.tabs[(index + step + props.tabs.length) % props.tabs.length][0])
  }
  return (
    <div
      className="tabs"
      role="tablist"
      aria-label={props.label}
      onKeyDown={(event) => {
        if (event.key === "ArrowRight") move(1)
        if (event.key === "ArrowLeft") move(-1)
      }}
    >
      {props.tabs.map(([tab, title]) => (
        <button
          key={tab}
          role="tab"
          aria-selected={tab === props.chosen}
          tabIndex={tab === props.chosen ? 0 : -1}
          onClick={() => props.onChoose(tab)}
        >
          {title}
        </button>
      ))}
    </div>
  )
}

export function Fact({ name, children }: { name: string; children: ReactNode }) {
  return (
    <div className="fact">
      <dt>{name}</dt>
      <dd>{children}</dd>
    </div>
  )
}

/** A collapsible section. Its children are mounted only while it is open, because they may fetch data. */
export function Collapsible({
  title,
  open = false,
  children,
}: {
  title: ReactNode
  open?: boolean
  children: ReactNode
}) {
  const [isOpen, setOpen] = useState(open)
  return (
    <details className="fold" open={isOpen} onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>
        <ChevronRight size={13} aria-hidden="true" />
        {title}
      </summary>
      {isOpen && children}
    </details>
  )
}

// --- toasts ---

interface Toast {
  id: number
  text: string
  bad?: boolean
  link?: Link
  /** The error that the text describes. */
  problem?: Problem
}

interface Link {
  title: string
  target: string
}

let show: (message: Toast) => void = () => {}
let lastToastId = 0

/** Show a short message that disappears automatically. */
export const showToast = (text: string, options: Omit<Toast, "id" | "text"> = {}) =>
  show({ id: ++lastToastId, text, ...options })

/**
 * Run an action, show `done` or its error in a toast, and return whether it succeeded. An empty `done` shows
 * nothing.
 */
export async function runWithToast(done: string, work: () => Promise<unknown>): Promise<boolean> {
  try {
    await work()
    if (done) showToast(done)
    return true
  } catch (error) {
    if (error instanceof ApprovalRequired) {
      showToast(error.message, { link: linkOf(error) })
      return false
    }
    const problem = error as Problem
    showToast(problem.advice ? describeProblem(problem) : problem.message, { bad: true, problem })
    return false
  } finally {
    refetchAfterAction() // Also after an error, which often means that the page is out of date.
  }
}

export function Toasts() {
  const [shown, setShown] = useState<Toast[]>([])
  useEffect(() => {
    show = (message) => {
      setShown((before) => [...before.slice(-3), message])
      setTimeout(
        () => setShown((before) => before.filter(({ id }) => id !== message.id)),
        message.bad || message.link ? 9000 : 2000 + message.text.length * 50, // Long enough to read.
      )
    }
  }, [])
  return (
    <div className="messages" role="status" aria-live="polite">
      {shown.map((message) => (
        <div key={message.id} className={message.bad ? "bad" : ""}>
          {message.problem?.wantsFreshLogin ? (
            <FreshLogin problem={message.problem} />
          ) : message.bad ? (
            renderInlineCode(message.text)
          ) : (
            message.text
          )}{" "}
          {message.link && <a href={message.link.target}>{message.link.title}</a>}
        </div>
      ))}
    </div>
  )
}
