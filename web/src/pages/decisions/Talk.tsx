/** What has been said about a question, and the ways to say more: ask back, reply, hand it on. */

import { useState } from "react"
import { at, post } from "../../api"
import { count, fullMoment, moment } from "../../format"
import { Masked } from "../../masks/Masked"
import { Dialog } from "../../parts/basics"
import { Form } from "../../parts/Form"
import { TextArea } from "../../parts/TextArea"
import { nameOf } from "../../session"
import type { Question, Said } from "./questions"

/** As the node has them. */
const TEXT_MAX = 2000
const NAME_MAX = 300

const WAYS = {
  "ask-back": {
    title: "Ask back",
    about: "Whoever started it finds your question under Decisions. You can answer meanwhile.",
    label: "Your question",
    done: "Asked",
  },
  "hand-on": {
    title: "Hand on",
    about: "Somebody else decides in your place, and finds it under Decisions.",
    label: "Why",
    done: "Handed on",
  },
  reply: {
    title: "Reply",
    about: "Everybody who sees the question sees your reply.",
    label: "Your reply",
    done: "Replied",
  },
}
type Way = keyof typeof WAYS

function told({ kind, by, to }: Said): string {
  const who = nameOf(by ?? "")
  if (kind === "asked_back") return `${who} asked back`
  if (kind === "replied") return `${who} replied`
  if (kind === "handed_on") return `${who} handed it on to ${to}`
  return kind === "escalated" ? `It went to ${to}, too` : "A reminder went out"
}

export function Talk({ question, onChange }: { question: Question; onChange: () => void }) {
  const { talk, status, may_answer: mayAnswer, may_reply: mayReply } = question
  const [way, setWay] = useState<Way>()
  const ways: Way[] = [
    ...(mayReply ? (["reply"] as const) : []),
    ...(mayAnswer ? (["ask-back", "hand-on"] as const) : []),
  ]
  return (
    <>
      {!!talk.length && (
        <ol className="talk" aria-label="What was said">
          {talk.map((said, place) => (
            <li key={place}>
              <span className={said.text ? "strong" : "hint"}>{told(said)}</span>{" "}
              <small title={fullMoment(said.at)}>{moment(said.at)}</small>
              {said.text && (
                <p className="prose">
                  <Masked text={said.text} />
                </p>
              )}
            </li>
          ))}
        </ol>
      )}
      {status === "waiting" && !!ways.length && (
        <div className="actions">
          {ways.map((one) => (
            <button key={one} className={one === "reply" ? "primary" : ""} onClick={() => setWay(one)}>
              {WAYS[one].title}…
            </button>
          ))}
        </div>
      )}
      {way && (
        <TalkDialog question={question} way={way} onDone={onChange} onClose={() => setWay(undefined)} />
      )}
    </>
  )
}

interface TalkProps {
  question: Question
  way: Way
  onDone: () => void
  onClose: () => void
}

function TalkDialog({ question, way, onDone, onClose }: TalkProps) {
  const { title, about, label, done } = WAYS[way]
  const [text, setText] = useState("")
  const [to, setTo] = useState("")
  const isHandedOn = way === "hand-on"
  const length = [...text].length
  const send = async () => {
    const { execution, step, path } = question
    await post(at("executions", execution, "questions", step, way), {
      text,
      path,
      ...(isHandedOn && { to: to.trim() }),
    })
    onDone()
    return done
  }
  return (
    <Dialog title={title} onClose={onClose}>
      <div className="talking">
        <Form work={send} onDone={onClose}>
          <p>
            {way === "reply"
              ? (question.talk.findLast(({ kind }) => kind === "asked_back")?.text ?? about)
              : about}
          </p>
          {isHandedOn && (
            <div className="field">
              <label htmlFor="to">To</label>
              <input
                id="to"
                required
                maxLength={NAME_MAX}
                autoCapitalize="none"
                aria-describedby="to-hint"
                value={to}
                onChange={({ target }) => setTo(target.value)}
              />
              <small id="to-hint">a login, such as ann, or a group, such as group:finance</small>
            </div>
          )}
          <TextArea
            label={label}
            text={text}
            onText={setText}
            rows={3}
            required={!isHandedOn}
            problem={
              length > TEXT_MAX ? `It has ${count(length)} characters, and may have ${count(TEXT_MAX)}.` : ""
            }
          />
          <footer>
            <button className="primary">{title}</button>
          </footer>
        </Form>
      </div>
    </Dialog>
  )
}
