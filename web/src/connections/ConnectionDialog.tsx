/** Make a connection or change it, and test it before it is saved. What is typed ends with the dialog. */

import { useEffect, useRef, useState } from "react"
import { at, type Json, type Problem, send } from "../api"
import { askAgain, useQuery } from "../live"
import { withField } from "../packages/described"
import { Settings } from "../packages/Settings"
import { coded, Dialog, ProblemNote } from "../parts/basics"
import { Form } from "../parts/Form"
import { SelectField, TextField } from "../parts/SimpleFields"
import { If } from "../session"
import {
  allow,
  changesOf,
  type Connection,
  type ConnectionType,
  faultsOfRefusal,
  faultsOfTest,
  test,
  type Tried,
} from "./shapes"
import { Tested, type Testing } from "./Tested"

const ALLOW = "allow "

interface ConnectionDialogProps {
  /** The one to change, and what its test has said. */
  connection?: Connection
  tried?: Tried[]
  /** Of a new one. Without a type it is chosen here. */
  type?: string
  name?: string
  /** The dialog may stay open after it. */
  onSaved?: (connection: Connection) => void
  onClose: (saved?: Connection) => void
}

export function ConnectionDialog(props: ConnectionDialogProps) {
  const { data, error } = useQuery<{ items: ConnectionType[] }>("/v1/connection-types", { live: false })
  const [base, setBase] = useState(props.connection)
  const saved = useRef<Connection>(undefined)
  const [name, setName] = useState(base?.name ?? props.name ?? "")
  const [type, setType] = useState(base?.type ?? props.type ?? "")
  const [values, setValues] = useState(base?.fields ?? {})
  const [faults, setFaults] = useState(() => faultsOfTest(base && props.tried))
  const [testing, setTesting] = useState<Testing>({})
  const [answers, setAnswers] = useState(0)
  const edits = useRef(0)
  const footer = useRef<HTMLElement>(null)
  const described = data?.items.find((one) => one.name === type)
  useEffect(() => {
    const form = footer.current?.closest("form")
    if (answers) footer.current?.scrollIntoView({ block: "nearest" })
    const first = base && !answers ? form?.querySelector<HTMLElement>("input:not([hidden]), textarea") : null
    const wanted = form?.querySelector<HTMLElement>('[aria-invalid="true"]') ?? first
    wanted?.focus()
  }, [answers, data])

  const touch = (path: string) => {
    edits.current++
    setFaults((before) => new Map([...before].filter(([one]) => one !== path && path !== "type")))
    setTesting(({ isBusy }) => ({ isBusy }))
  }
  const set = (field: string, value: Json | undefined) => {
    setValues((before) => withField(before, field, value))
    touch(`fields.${field}`)
  }
  const hasField = (path: string) =>
    path === "name" ? !base : !!described?.schema.properties?.[path.slice("fields.".length)]
  const work = async (button: string) => {
    const body = { type, fields: changesOf(base?.fields ?? {}, values) }
    const edit = edits.current
    setFaults(new Map())
    setTesting({ isBusy: !!button })
    try {
      if (button !== "test") {
        saved.current = await send<Connection>("PUT", at("connections", name), { ...body, only_new: !base })
        setBase(saved.current)
        props.onSaved?.(saved.current)
        askAgain()
        if (!button) return "Saved"
        await allow(name, { add: [button.slice(ALLOW.length)] })
      }
      const nodes = await test(name, button === "test" ? body : undefined)
      setTesting(edit === edits.current ? { nodes } : {}) // else it is of what does not stand there any more
      if (edit === edits.current) setFaults(faultsOfTest(nodes))
    } catch (refusal) {
      const found = faultsOfRefusal(refusal as Problem)
      setTesting({})
      setFaults(found)
      if (!found.size || ![...found.keys()].every(hasField)) throw refusal
    }
    setAnswers(answers + 1)
    return ""
  }
  const close = () => props.onClose(saved.current)
  const title = base ? `Connection ${name}` : `New connection${props.type ? ` to ${type}` : ""}`
  return (
    <Dialog title={title} onClose={close} wide>
      <Form work={work} onDone={close}>
        <button hidden /* the first, which Enter in a field means */ />
        {!base && (
          <div className="settings">
            <TextField
              label="Name"
              value={name}
              onText={(next) => {
                setName(next.trim())
                touch("name")
              }}
              problem={faults.get("name")}
              hint="Steps name it so. Letters, digits and . _ -"
              required
              pattern="[A-Za-z0-9][A-Za-z0-9._\-]{0,99}"
            />
            {!props.type && (
              <SelectField
                label="Type"
                value={type}
                onText={(next) => {
                  setType(next)
                  setValues({})
                  touch("type")
                }}
                options={[
                  ["", "choose…"],
                  ...(data?.items ?? []).map((one): [string, string] => [one.name, one.name]),
                ]}
                hint={described ? coded(described.does) : "More types come with packages."}
                required
              />
            )}
          </div>
        )}
        <ProblemNote problem={error} />
        {data && type && !described && (
          <p className="note wait">No package of the cluster has the type {type}.</p>
        )}
        {described && (
          <Settings
            key={type}
            schema={described.schema}
            values={values}
            secrets={base?.secrets}
            onChange={set}
            problemAt={(field) => faults.get(`fields.${field}`)}
          />
        )}
        <Tested
          {...testing}
          remedy={({ allow }) =>
            allow && (
              <If may="cluster:admin">
                <button value={ALLOW + allow}>Save it, and allow {allow}</button>
              </If>
            )
          }
        />
        <footer ref={footer}>
          <button value="test" disabled={!described}>
            Test
          </button>
          <button className="primary" disabled={!described}>
            Save
          </button>
        </footer>
      </Form>
    </Dialog>
  )
}
