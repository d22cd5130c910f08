/** The discussion of an approval, with actions to request information, reply or delegate. */

import { useState } from "react"
import { apiPath, post } from "../../api"
import { count, formatUtcTime, formatTime } from "../../format"
import { Masked } from "../../masks/Masked"
import { ConfirmDialog } from "../../components/Confirmation"
import { TextArea } from "../../components/fields/TextArea"
import { nameOf } from "../../session"
import type { ApprovalDetails, DiscussionEntry } from "./approvals"

/** These limits match those of the node. */
const TEXT_MAX = 2000
const NAME_MAX = 300

const ACTIONS = {
  "ask-back": {
    title: "Request information",
    about:
      "The person who started the execution sees your message under Approvals. You do not have to wait for a reply before you respond.",
    label: "Message",
    done: "Information requested",
  },
  "hand-on": {
    title: "Delegate",
    about: "Another person or group responds in your place. They see the request under Approvals.",
    label: "Reason",
    done: "Approval delegated",
  },
  reply: {
    title: "Reply",
    about: "Everyone who can see this approval can see your reply.",
    label: "Your reply",
    done: "Reply sent",
  },
}
type DiscussionAction = keyof typeof ACTIONS

function describeEntry({ kind, by, to }: DiscussionEntry): string {
  const who = nameOf(by ?? "")
  if (kind === "asked_back") return `${who} requested information`
  if (kind === "replied") return `${who} replied`
  if (kind === "handed_on") return `${who} delegated to ${to}`
  return kind === "escalated" ? `Escalated to ${to}` : "Reminder sent"
}

export function Discussion({ approval }: { approval: ApprovalDetails }) {
  const { talk, status, may_answer: mayAnswer, may_reply: mayReply } = approval
  const [way, setWay] = useState<DiscussionAction>()
  const actions: DiscussionAction[] = [
    ...(mayReply ? (["reply"] as const) : []),
    ...(mayAnswer ? (["ask-back", "hand-on"] as const) : []),
  ]
  return (
    <>
      {!!talk.length && (
        <ol className="talk" aria-label="Activity">
          {talk.map((entry, place) => (
            <li key={place}>
              <span className={entry.text ? "strong" : "hint"}>{describeEntry(entry)}</span>{" "}
              <small title={formatUtcTime(entry.at)}>{formatTime(entry.at)}</small>
              {entry.text && (
                <p className="prose">
                  <Masked text={entry.text} />
                </p>
              )}
            </li>
          ))}
        </ol>
      )}
      {status === "waiting" && !!actions.length && (
        <div className="actions">
          {actions.map((one) => (
            <button key={one} className={one === "reply" ? "primary" : ""} onClick={() => setWay(one)}>
              {ACTIONS[one].title}…
            </button>
          ))}
        </div>
      )}
      {way && <DiscussionDialog approval={approval} way={way} onClose={() => setWay(undefined)} />}
    </>
  )
}

interface DiscussionDialogProps {
  approval: ApprovalDetails
  way: DiscussionAction
  onClose: () => void
}

function DiscussionDialog({ approval, way, onClose }: DiscussionDialogProps) {
  const { title, about, label, done } = ACTIONS[way]
  const [text, setText] = useState("")
  const [to, setTo] = useState("")
  const isDelegation = way === "hand-on"
  const length = [...text].length
  const send = async () => {
    const { execution, step, path } = approval
    await post(apiPath("executions", execution, "questions", step, way), {
      text,
      path,
      ...(isDelegation && { to: to.trim() }),
    })
    return done
  }
  return (
    <ConfirmDialog title={title} button={title} isSafe work={send} onClose={onClose}>
      <p className="talking">
        {way === "reply"
          ? (approval.talk.findLast(({ kind }) => kind === "asked_back")?.text ?? about)
          : about}
      </p>
      {isDelegation && (
        <div className="field">
          <label htmlFor="to">Delegate to</label>
          <input
            id="to"
            required
            maxLength={NAME_MAX}
            autoCapitalize="none"
            aria-describedby="to-hint"
            value={to}
            onChange={({ target }) => setTo(target.value)}
          />
          <small id="to-hint">A user, such as ann, or a group, such as group:finance.</small>
        </div>
      )}
      <TextArea
        label={label}
        text={text}
        onText={setText}
        rows={3}
        required={!isDelegation}
        problem={
          length > TEXT_MAX
            ? `Enter at most ${count(TEXT_MAX)} characters. The text has ${count(length)}.`
            : ""
        }
      />
    </ConfirmDialog>
  )
}
