/**
 * A dialog that merges a newer template into a workflow. It shows each side's changes, the conflicts, and the
 * result.
 */

import { useMemo, useRef, useState } from "react"
import { apiPath, type Definition, type Json, post, type Problem } from "../../api"
import { brief, pluralize } from "../../format"
import { Canvas } from "../../graph/Canvas"
import { useQuery } from "../../live"
import { Dialog, Collapsible, ProblemNote, renderInlineCode } from "../../components/basics"
import { Changes } from "../../components/diff/Changes"
import { diffDefinitions, edgeKey, diffStepStyle } from "../../components/diff/definitionDiff"
import { JsonField } from "../../components/fields/Fields"
import { Form } from "../../components/Form"
import { CheckField } from "../../components/fields/SimpleFields"
import { go } from "../../route"
import { MissingDependencies } from "../../templates/MissingDependencies"
import { Parameters } from "../../templates/Parameters"
import {
  type ParameterValues,
  parameterErrors,
  type InstantiatedTemplate,
  type TemplateRef,
  templateHref,
  type Parameter,
  type Template,
  templateApiPath,
  describeTrigger,
} from "../../templates/types"
import { useDryRun } from "../../templates/useDryRun"
import { SampleResults } from "../../templates/SampleResults"
import { ChangeSummary } from "../editor/drafts/ChangeSummary"
import "../editor/drafts/drafts.css"

const CONFLICTS_SHOWN_MAX = 50 // More appear as these are resolved.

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

interface Update extends InstantiatedTemplate {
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

export default function TemplateUpdateDialog({
  id,
  origin,
  onClose,
}: {
  id: string
  origin: TemplateRef
  onClose: () => void
}) {
  const { data: template } = useQuery<Template>(templateApiPath(origin), { live: false })
  const [answers, setAnswers] = useState<ParameterValues>({})
  const [choices, setChoices] = useState<[string, Side][]>([])
  const [results, setResults] = useState<Json>()
  const [isForced, setForced] = useState(false)
  const [breaksCallers, setBreaking] = useState(false)
  const path = apiPath("workflows", id, "template", "update")
  const body = { answers, choices: Object.fromEntries(choices), results }
  const dry = useDryRun<Update>(path, body)
  const { found } = dry
  const fieldErrors = parameterErrors(dry.problem)

  /**
   * Maps each conflict to the choices that existed when it appeared.
   *
   * A choice can cause further conflicts, and the node rejects a choice for a conflict that does not exist. A
   * conflict's choice is therefore dropped when one of those earlier choices changes.
   */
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
  const later = new Set(open.slice(CONFLICTS_SHOWN_MAX))
  const neededNames = [
    ...(found?.added.map(({ name }) => name) ?? []),
    ...(found?.unanswered ?? []),
    ...fieldErrors.keys(),
  ]
  const shownParameters = template?.parameters.filter(
    ({ name }) => neededNames.includes(name) || Object.hasOwn(answers, name),
  )
  const fails = !!found?.samples.some(({ passed }) => !passed)
  const needsForce = fails || !!found?.lacks.length || breaksCallers
  const isReady = dry.isCurrent && !dry.problem && !open.length && !found?.unanswered.length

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
    if (!registered) return "The workflow is already up to date"
    const version = `${registered.version}`
    const isLive = registered.version === registered.live_version
    go(["workflows", id], isLive ? { against: `${found!.version}` } : { version, release: version })
    return isLive
      ? `Workflow updated. Version ${version} is live.`
      : `Saved as version ${version}. Release it to make it live.`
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
            <SideChanges title="Template changes" changes={found.template_changes} />
            <SideChanges title="Your changes" changes={found.own_changes} />
          </div>
        )}
        {shownParameters && (
          <Parameters
            parameters={shownParameters}
            answers={answers}
            fieldErrors={fieldErrors}
            onChange={(next) => {
              setAnswers(next)
              setChoices([]) // A parameter value may resolve a conflict.
            }}
          />
        )}
        {conflicts.map(
          (conflict) =>
            !later.has(conflict) && (
              <ConflictChoice key={conflict.key} {...{ conflict, choose }} side={sides.get(conflict.key)} />
            ),
        )}
        {found && <MergePreview before={found.before} after={found.workflow} open={open.length} />}
        {!!found?.vanished.length && (
          <p>
            The template no longer has these parameters: {found.vanished.join(", ")}. Their values are treated
            as your own changes.
          </p>
        )}
        {found?.schedule && (
          <p>
            The template suggests a different trigger ({describeTrigger(found.schedule)}). Your trigger is not
            changed.
          </p>
        )}
        {template && found && (
          <MissingDependencies
            template={template}
            lacks={found.lacks}
            onFixed={dry.again}
            toWorkflow={(name) => <a href={templateHref({ ...origin, name })}>View template</a>}
          />
        )}
        <SampleResults
          verdicts={(found?.samples ?? []).map(({ name, passed, why }) => ({
            name,
            status: passed ? "completed" : "failed",
            text: passed ? "passed" : `failed: ${why}`,
          }))}
        />
        {(fails || results !== undefined) && (
          <Collapsible title="Mock results for your own steps">
            <JsonField
              label="Results"
              value={results}
              onChange={setResults}
              placeholder='{"notify": {"sent": true}}'
              hint="The result of each step with side effects during sample runs, by step ID. Pinned results are also used."
              rows={2}
              isStructure
            />
          </Collapsible>
        )}
        {needsForce && <CheckField label="Proceed anyway" value={isForced} onChange={setForced} />}
        {!fieldErrors.size && <ProblemNote problem={dry.problem} />}
        <footer>
          <button className="primary" disabled={!isReady || (needsForce && !isForced)}>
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
      {rows.length ? (
        <Changes of={{ changes: rows, classificationChanges: [] }} />
      ) : (
        <small>No changes</small>
      )}
    </section>
  )
}

interface ConflictChoiceProps {
  conflict: Conflict
  side: Side | undefined
  choose: (key: string, side: Side) => void
}

const ConflictChoice = ({ conflict, side: chosen, choose }: ConflictChoiceProps) => (
  <fieldset className="draft-clash">
    <legend className="mono">{conflict.key}</legend>
    <small>{renderInlineCode(conflict.why)}</small>
    {(["template", "mine"] as const).map((side) => (
      <label key={side}>
        <input
          type="radio"
          name={conflict.key}
          checked={chosen === side}
          onChange={() => choose(conflict.key, side)}
        />
        <span>{side === "mine" ? "Yours" : "Template"}:</span>{" "}
        {conflict[side] === undefined ? "not set" : <code>{brief(conflict[side], 2000) || '""'}</code>}
      </label>
    ))}
  </fieldset>
)

const withoutOrigin = ({ _template, ...definition }: Definition) => definition

function MergePreview({ open, ...sides }: { before: Definition; after: Definition; open: number }) {
  const [before, after] = useMemo(
    () => [sides.before, sides.after].map(withoutOrigin),
    [sides.before, sides.after],
  )
  const changed = useMemo(() => diffDefinitions(before, after), [before, after])
  const title = open ? `Merged workflow (${pluralize(open, "unresolved conflict")})` : "Merged workflow"
  return (
    <>
      <div className="canvas draft-picture" role="group" aria-label="Updated graph">
        <Canvas
          definition={changed.union}
          look={(step) => diffStepStyle(changed, step)}
          edgeClass={(edge) => changed.edges.get(edgeKey(edge)) ?? ""}
        />
      </div>
      <div className="draft-sides">
        <ChangeSummary title={title} before={before} after={after} />
      </div>
    </>
  )
}
