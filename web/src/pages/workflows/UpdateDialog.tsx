/** A newer template merged into a workflow: what each side has changed, the choice where they touch, and the result. */

import { useMemo, useRef, useState } from "react"
import { at, type Definition, type Json, post, type Problem } from "../../api"
import { brief, several } from "../../format"
import { Canvas } from "../../graph/Canvas"
import { askAgain, useQuery } from "../../live"
import { Dialog, Fold, ProblemNote } from "../../parts/basics"
import { Changes } from "../../parts/Changes"
import { difference, edgeKey, lookOf } from "../../parts/difference"
import { JsonField } from "../../parts/Fields"
import { Form } from "../../parts/Form"
import { CheckField } from "../../parts/SimpleFields"
import { go } from "../../route"
import { Lacks } from "../../templates/Lacks"
import { Parameters } from "../../templates/Parameters"
import {
  type Answers,
  faultsOf,
  type Made,
  type Named,
  pageOf,
  type Parameter,
  type Template,
  templateAt,
  toldWhen,
} from "../../templates/shapes"
import { useDryRun } from "../../templates/useDryRun"
import { Verdicts } from "../../templates/Verdicts"
import { Changed } from "../editor/drafts/Changed"
import "../editor/drafts/drafts.css"

const ASKED_MAX = 50 // more are shown when these are answered

type Side = "mine" | "template"

interface Change {
  kind: string
  of: "workflow" | "step" | "edge"
  name: string
  field: string
  before?: Json
  after?: Json
}

interface Conflict extends Partial<Record<Side, Json>> {
  key: string
  why: string
}

interface Update extends Made {
  version: number
  to: { version: string; hash: string }
  before: Definition
  template_changes: Change[]
  own_changes: Change[]
  conflicts: Conflict[]
  added: Parameter[]
  vanished: string[]
  samples: { name: string; passed: boolean; why: string }[]
}

export default function UpdateDialog({
  id,
  origin,
  onClose,
}: {
  id: string
  origin: Named
  onClose: () => void
}) {
  const { data: template } = useQuery<Template>(templateAt(origin), { live: false })
  const [answers, setAnswers] = useState<Answers>({})
  const [choices, setChoices] = useState<[string, Side][]>([])
  const [results, setResults] = useState<Json>()
  const [isForced, setForced] = useState(false)
  const [breaksCallers, setBreaking] = useState(false)
  const path = at("workflows", id, "template", "update")
  const body = { answers, choices: Object.fromEntries(choices), results }
  const dry = useDryRun<Update>(path, body)
  const { found } = dry
  const faults = faultsOf(dry.problem)

  /** A choice may bring conflicts of its own, and the node refuses a choice for one that is not there. So each is kept
   * with the choices that there were when it came, and goes when one of these changes. */
  const causes = useRef(new Map<string, string[]>())
  for (const { key } of found?.conflicts ?? [])
    if (!causes.current.has(key)) causes.current.set(key, Object.keys(body.choices))
  const choose = (key: string, side: Side) =>
    setChoices([
      ...choices.filter(([one]) => one !== key && !causes.current.get(one)?.includes(key)),
      [key, side],
    ])
  const conflicts = found?.conflicts.toSorted((one, other) => one.key.localeCompare(other.key)) ?? []
  const sides = new Map(choices)
  const open = conflicts.filter(({ key }) => !sides.has(key))
  const later = new Set(open.slice(ASKED_MAX))
  const wanted = [
    ...(found?.added.map(({ name }) => name) ?? []),
    ...(found?.unanswered ?? []),
    ...faults.keys(),
  ]
  const asked = template?.parameters.filter(
    ({ name }) => wanted.includes(name) || Object.hasOwn(answers, name),
  )
  const fails = !!found?.samples.some(({ passed }) => !passed)
  const isHindered = fails || !!found?.lacks.length || breaksCallers
  const isWhole = dry.isCurrent && !dry.problem && !open.length && !found?.unanswered.length

  const update = async () => {
    const seen = { if_version: found!.version, hash: found!.to.hash }
    const despite = { despite_samples: isForced, despite_lacks: isForced, force: isForced && breaksCallers }
    const { registered } = await post<Update>(path, { ...body, ...seen, ...despite }).catch(
      (problem: Problem) => {
        if (problem.code === "callers_break") {
          setBreaking(true)
          setForced(false)
        }
        dry.again()
        throw problem
      },
    )
    askAgain()
    if (!registered) return "It is up to date"
    const version = `${registered.version}`
    const isLive = registered.version === registered.live_version
    go(["workflows", id], isLive ? { against: `${found!.version}` } : { version, release: version })
    return isLive
      ? `Updated: version ${version} is live`
      : `This is version ${version}: it goes live by a release`
  }
  return (
    <Dialog
      title={`Update ${id}${found?.to.version ? ` to ${found.to.version}` : ""}`}
      onClose={onClose}
      wide
    >
      <Form work={update} onDone={onClose}>
        {!found && !dry.problem && <p role="status">Merging…</p>}
        {found && (
          <div className="draft-sides">
            <SideChanges title="The template has changed" changes={found.template_changes} />
            <SideChanges title="You have changed" changes={found.own_changes} />
          </div>
        )}
        {asked && (
          <Parameters
            parameters={asked}
            answers={answers}
            faults={faults}
            onChange={(next) => {
              setAnswers(next)
              setChoices([]) // an answer may settle a conflict
            }}
          />
        )}
        {conflicts.map(
          (conflict) =>
            !later.has(conflict) && (
              <Choice key={conflict.key} {...{ conflict, choose }} side={sides.get(conflict.key)} />
            ),
        )}
        {found && <Result before={found.before} after={found.workflow} open={open.length} />}
        {!!found?.vanished.length && (
          <p>
            The template asks no longer for {found.vanished.join(", ")}: an answer counts as your own change.
          </p>
        )}
        {found?.schedule && (
          <p>It suggests another schedule ({toldWhen(found.schedule)}); yours stays as it is.</p>
        )}
        {template && found && (
          <Lacks
            template={template}
            lacks={found.lacks}
            onMended={dry.again}
            toWorkflow={(name) => <a href={pageOf({ ...origin, name })}>Its template</a>}
          />
        )}
        <Verdicts
          verdicts={(found?.samples ?? []).map(({ name, passed, why }) => ({
            name,
            status: passed ? "completed" : "failed",
            text: passed ? "passes" : `fails; ${why}`,
          }))}
        />
        {(fails || results !== undefined) && (
          <Fold title="Results for steps of your own">
            <JsonField
              label="Results"
              value={results}
              onChange={setResults}
              placeholder='{"notify": {"sent": true}}'
              hint="What each step with an effect gives in the samples, by its id. Pinned results count too."
              rows={2}
              isStructure
            />
          </Fold>
        )}
        {isHindered && <CheckField label="Do it all the same" value={isForced} onChange={setForced} />}
        {!faults.size && <ProblemNote problem={dry.problem} />}
        <footer>
          <button className="primary" disabled={!isWhole || (isHindered && !isForced)}>
            Update
          </button>
        </footer>
      </Form>
    </Dialog>
  )
}

function SideChanges({ title, changes }: { title: string; changes: Change[] }) {
  const rows = changes.map(({ of, name, field, kind, before, after }) =>
    field
      ? { step: of === "workflow" ? "" : name, field, before, after }
      : { step: name, field: `${of} ${kind}`, before: undefined, after: undefined },
  )
  return (
    <section className="draft-changed" aria-label={title} tabIndex={0}>
      <h3>{title}</h3>
      {rows.length ? <Changes of={{ changes: rows, marks: [] }} /> : <small>nothing</small>}
    </section>
  )
}

interface ChoiceProps {
  conflict: Conflict
  side: Side | undefined
  choose: (key: string, side: Side) => void
}

const Choice = ({ conflict, side: chosen, choose }: ChoiceProps) => (
  <fieldset className="draft-clash">
    <legend className="mono">{conflict.key}</legend>
    <small>{conflict.why}</small>
    {(["template", "mine"] as const).map((side) => (
      <label key={side}>
        <input
          type="radio"
          name={conflict.key}
          checked={chosen === side}
          onChange={() => choose(conflict.key, side)}
        />
        <span>{side === "mine" ? "Yours" : "Template"}:</span>{" "}
        {conflict[side] === undefined ? "without it" : <code>{brief(conflict[side], 2000) || '""'}</code>}
      </label>
    ))}
  </fieldset>
)

const withoutOrigin = ({ _template, ...definition }: Definition) => definition

function Result({ open, ...sides }: { before: Definition; after: Definition; open: number }) {
  const [before, after] = useMemo(
    () => [sides.before, sides.after].map(withoutOrigin),
    [sides.before, sides.after],
  )
  const changed = useMemo(() => difference(before, after), [before, after])
  const title = open ? `The update changes, with ${several(open, "choice")} to be made` : "The update changes"
  return (
    <>
      <div className="canvas draft-picture" role="group" aria-label="Graph of the update">
        <Canvas
          definition={changed.union}
          look={(step) => lookOf(changed, step)}
          edgeClass={(edge) => changed.edges.get(edgeKey(edge)) ?? ""}
        />
      </div>
      <div className="draft-sides">
        <Changed title={title} before={before} after={after} />
      </div>
    </>
  )
}
