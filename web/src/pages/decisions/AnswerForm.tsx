/** The fields of a question, and a button for each way in which it may go. */

import { useRef, useState } from "react"
import { flushSync } from "react-dom"
import { at, type Json, post, type Problem } from "../../api"
import { sentAhead } from "../../files"
import { ProblemNote, say } from "../../parts/basics"
import { InputField } from "../../parts/Fields"
import { useKey } from "../../parts/Form"
import { answerOf, type Choice, choicesOf, faultsAt, fieldsOf, type Question, thanksOf } from "./questions"

const NONE: ReadonlyMap<string, string> = new Map()

/** No button is that of the form: Enter in a field would decide. */
export function AnswerForm({ question, onDone }: { question: Question; onDone: () => void }) {
  const [fields, choices] = [fieldsOf(question), choicesOf(question)]
  const [values, setValues] = useState<Record<string, Json | undefined>>({})
  const [faults, setFaults] = useState(NONE)
  const [problem, setProblem] = useState<Problem>()
  const [isBusy, setBusy] = useState(false)
  const form = useRef<HTMLFormElement>(null)
  const keyOf = useKey()

  const send = async (choice: Choice) => {
    const { execution, signal, step, path } = question
    const payload = await sentAhead(answerOf(values, choice))
    await post(at("executions", execution, "signals", signal), { payload, step, path, key: keyOf(payload) })
  }
  const refused = (error: Problem) => {
    const found = faultsAt(fields, error.places ?? [])
    flushSync(() => {
      setBusy(false)
      setFaults(found)
      if (!found.size || found.size < error.places.length) setProblem(error)
    })
    const first = form.current?.querySelector<HTMLElement>('[aria-invalid="true"], .note')
    first?.focus({ preventScroll: true })
    first?.scrollIntoView({ block: "center" })
  }
  const choose = async (choice: Choice) => {
    if (isBusy) return
    flushSync(() => {
      setFaults(NONE) // they were said of another choice, maybe
      setProblem(undefined)
    })
    if (!form.current?.reportValidity()) return
    setBusy(true)
    try {
      await send(choice)
    } catch (error) {
      return refused(error as Problem)
    }
    say(thanksOf(question, choice))
    onDone()
  }
  return (
    <form
      ref={form}
      aria-label="Your answer"
      aria-busy={isBusy}
      onSubmit={(event) => event.preventDefault()}
      onKeyDown={({ key, ctrlKey, metaKey }) => {
        const advised = choices.find(({ look }) => look === "primary")
        if (key === "Enter" && (ctrlKey || metaKey) && advised) void choose(advised)
      }}
    >
      {fields.map(({ name, ...declaration }) => (
        <InputField
          key={name}
          name={name}
          declaration={declaration}
          value={Object.hasOwn(values, name) ? values[name] : undefined}
          problem={faults.get(name)}
          onChange={(value) => {
            setValues((before) => ({ ...before, [name]: value }))
            setFaults((before) => new Map([...before].filter(([other]) => other !== name)))
          }}
        />
      ))}
      <ProblemNote problem={problem} />
      <footer className="choices">
        {choices.map((choice) => (
          <button
            key={choice.port}
            type="button"
            className={choice.look}
            aria-disabled={isBusy}
            onClick={() => void choose(choice)}
          >
            {choice.label}
          </button>
        ))}
      </footer>
    </form>
  )
}
