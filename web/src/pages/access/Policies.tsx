/** The editor for Cedar policies. Errors appear next to the text, with their line numbers. */

import { useEffect, useRef, useState } from "react"
import { type Problem, post, send, ApprovalRequired } from "../../api"
import { withConsent } from "../../consent"
import { count, duration, formatTime, pluralize } from "../../format"
import { describeOperation } from "../../operationNames"
import { useQuery } from "../../live"
import { Collapsible, ProblemNote, renderInlineCode } from "../../components/basics"
import { TextChanges } from "../../components/diff/Changes"
import { Form } from "../../components/Form"
import { TextArea } from "../../components/fields/TextArea"
import { updateQueryParams, useRoute } from "../../route"
import { nameOf, usePermission } from "../../session"
import { StepPolicyImpact, type StepPolicyDryRun } from "./StepPolicyImpact"
import { type LineProblem, lineProblems, lineRange } from "./permissions"

interface PolicyDocument {
  text: string
  revision: number
  changed_at: string | null
  changed_by: string | null
  rules: {
    id: string
    effect: "permit" | "forbid"
    agree: string | null
    urgent_s: number | null
    of_steps: string[]
  }[]
  notes: string[]
}

const SCOPES = {
  tenant: { title: "This tenant", path: "/v1/access/rules" },
  all: { title: "All tenants", path: "/v1/cluster/rules" },
  roles: { title: "Built-in roles", path: "/v1/access/rules?built_in=1" },
}
type Scope = keyof typeof SCOPES

export function Policies() {
  const { query } = useRoute()
  const isClusterAdmin = usePermission("cluster:admin")
  const requestedScope = query.get("rules") as Scope
  const scopes = (Object.keys(SCOPES) as Scope[]).filter((scope) => scope !== "all" || isClusterAdmin)
  const scope = scopes.includes(requestedScope) ? requestedScope : "tenant"
  const { data, error } = useQuery<PolicyDocument>(SCOPES[scope].path)
  return (
    <>
      <div className="filters">
        <div className="chips" role="group" aria-label="Policy scope">
          {scopes.map((one) => (
            <button key={one} aria-pressed={one === scope} onClick={() => updateQueryParams({ rules: one })}>
              {SCOPES[one].title}
            </button>
          ))}
        </div>
        {data?.changed_at && (
          <small>
            Updated {formatTime(data.changed_at)} by {nameOf(data.changed_by ?? "")}
          </small>
        )}
      </div>
      <ProblemNote problem={error} />
      {data &&
        (scope === "roles" ? (
          <pre className="command" tabIndex={0} role="region" aria-label="Policies of the built-in roles">
            {data.text}
          </pre>
        ) : (
          <PolicyEditor key={scope} scope={scope} latest={data} />
        ))}
    </>
  )
}

interface Draft {
  text: string
  base: PolicyDocument
}

/** Unsaved edits, stored outside the component so that they survive navigation to another page. */
const drafts = new Map<Scope, Draft>()
addEventListener("beforeunload", (event) => drafts.size > 0 && event.preventDefault())

function PolicyEditor({ scope, latest }: { scope: Scope; latest: PolicyDocument }) {
  const [draft, setDraft] = useState(drafts.get(scope))
  const [problems, setProblems] = useState<LineProblem[]>([])
  const [dryRun, setDryRun] = useState<PolicyDryRun>()
  const box = useRef<HTMLDivElement>(null)
  const text = draft?.text ?? latest.text
  const isStale = !!draft && draft.base.revision !== latest.revision
  useEffect(() => {
    if (draft) drafts.set(scope, draft)
    else drafts.delete(scope)
  }, [scope, draft])
  const write = (next: string) => {
    setDryRun(undefined)
    const base = draft?.base ?? latest
    setDraft(next === base.text && !isStale ? undefined : { text: next, base })
  }
  const discard = () => {
    setDraft(undefined)
    setProblems([])
  }
  const work = async (button: string) => {
    setProblems([])
    const body = { text, if_revision: (draft?.base ?? latest).revision }
    try {
      if (button === "try") {
        const calls = await post<PolicyDryRun>("/v1/access/rules:plan", { text })
        const steps = await post<StepPolicyDryRun>("/v1/access/reach:plan", { text })
        setDryRun({ ...calls, steps })
        return ""
      }
      const saved = await withConsent(body, (sent) => send<PolicyDocument>("PUT", SCOPES[scope].path, sent))
      discard()
      setDryRun(undefined)
      return saved.rules.length ? `Saved: ${pluralize(saved.rules.length, "rule")}` : "All rules removed"
    } catch (error) {
      const problem = error as Problem
      if (problem instanceof ApprovalRequired) discard() // the change request now contains the text
      const found = lineProblems(problem.places)
      if (found.some(({ line }) => line)) {
        setProblems(found)
        problem.message = `The rules have ${pluralize(found.length, "error")}. See the list next to the editor.`
        problem.places.length = 0
      }
      throw problem
    }
  }
  const show = (line: number) => {
    const area = box.current?.querySelector("textarea")
    if (!area) return
    area.focus()
    area.setSelectionRange(...lineRange(area.value, line))
    area.scrollTop = (area.scrollHeight * (line - 3)) / area.value.split("\n").length
  }
  return (
    <Form work={work} onDone={() => {}}>
      {isStale && (
        <div className="note wait" role="status">
          Someone else changed the rules while you were editing, so you cannot save. Copy your changes, then{" "}
          <button type="button" className="link" onClick={discard}>
            load the latest version
          </button>
          .
          <Collapsible title="View their changes">
            <TextChanges before={draft.base.text} after={latest.text} />
          </Collapsible>
        </div>
      )}
      <div className="rules" ref={box}>
        <TextArea
          label="Cedar rules"
          text={text}
          onText={write}
          rows={16}
          isCode
          hasFiles
          placeholder={EXAMPLE}
          hint="Without rules, roles alone determine access. A forbid rule overrides every permit rule. Add @agree to a forbid rule to require approval instead."
        />
        <aside aria-label={problems.length ? "Problems" : "Active rules"}>
          {problems.length ? (
            <ul className="problems">
              {problems.map(({ line, message }, place) => (
                <li key={place} className="bad">
                  {line > 0 && (
                    <button type="button" className="link strong" onClick={() => show(line)}>
                      Line {line}
                    </button>
                  )}{" "}
                  {renderInlineCode(message)}
                </li>
              ))}
            </ul>
          ) : (
            <>
              <ActiveRules rules={latest.rules} />
              <Notes notes={latest.notes} />
            </>
          )}
        </aside>
      </div>
      <footer className="line">
        <button className="primary" disabled={!draft || isStale}>
          Save
        </button>
        {scope === "tenant" && (
          <button value="try" disabled={!draft}>
            Test against the last 30 days
          </button>
        )}
        {draft && (
          <>
            <button type="button" onClick={discard}>
              Discard
            </button>
            <em>Unsaved changes</em>
          </>
        )}
      </footer>
      {dryRun && <DryRunResult dryRun={dryRun} />}
      {dryRun && <Notes notes={dryRun.notes.filter((note) => !note.startsWith(SANDBOX_NOTE_PREFIX))} />}
      {dryRun && <StepPolicyImpact dryRun={dryRun.steps} />}
    </Form>
  )
}

const EXAMPLE = `@id("payouts") @agree("1 of finance")
forbid (principal, action == Action::"workflows:write",
  resource == Workflow::"payout");`

/** The start of a note that is hidden when the dry run for steps explains the same in more detail. */
const SANDBOX_NOTE_PREFIX = "Python steps run in a sandbox"

interface PolicyDryRun {
  steps: StepPolicyDryRun
  since: string
  calls: number
  without_groups: number
  changes_total: number
  notes: string[]
  changes: {
    who: string
    operation: string
    thing: string
    before: Outcome
    after: Outcome
    rules: string[]
    count: number
    last_at: string
  }[]
}
type Outcome = "yes" | "no" | "held"
const OUTCOME_LABELS = { yes: "allowed", no: "denied", held: "needs approval" }

/** Lists the past calls that the draft rules would have decided differently. */
function DryRunResult({
  dryRun: { since, calls, without_groups: callersWithoutGroups, changes, changes_total: total },
}: {
  dryRun: PolicyDryRun
}) {
  const changed = changes.reduce((sum, one) => sum + one.count, 0)
  return (
    <section className="scroll" aria-label="Impact on API calls" role="status">
      <p className="hint">
        {changed ? count(changed) : "None"} of the {pluralize(calls, "call")} since {formatTime(since)} would
        have had a different result. Allowed reads are not recorded, so they were not tested.{" "}
        {callersWithoutGroups > 0 &&
          `The groups of ${pluralize(callersWithoutGroups, "caller")} are unknown, so the test assumed no groups.`}
      </p>
      {total > changes.length && (
        <p className="hint">
          Only the first {count(changes.length)} of {count(total)} rows are shown and counted.
        </p>
      )}
      {changes.length > 0 && (
        <table className="plain">
          <thead>
            <tr>
              <th>Caller</th>
              <th>Action</th>
              <th>Before</th>
              <th>With these rules</th>
              <th>Rule</th>
              <th>Count</th>
            </tr>
          </thead>
          <tbody>
            {changes.map((one) => (
              <tr key={JSON.stringify([one.who, one.operation, one.thing, one.last_at])}>
                <th scope="row" title={one.who}>
                  {nameOf(one.who)}
                </th>
                <td>
                  {describeOperation(one.operation)}, {one.thing}
                </td>
                <td>{OUTCOME_LABELS[one.before]}</td>
                <td className="strong">{OUTCOME_LABELS[one.after]}</td>
                <td>{one.rules.join(", ") || "–"}</td>
                <td className="figure" title={`Most recent: ${formatTime(one.last_at)}`}>
                  {count(one.count)}
                </td>
              </tr>
            ))}
          </tbody>
        </table>
      )}
    </section>
  )
}

/** Shows the side effects of step rules that are not obvious from the individual rules. */
function Notes({ notes }: Pick<PolicyDocument, "notes">) {
  return notes.map((note) => (
    <p key={note} className="hint">
      {renderInlineCode(note)}
    </p>
  ))
}

/** A table of the saved rules. */
function ActiveRules({ rules }: Pick<PolicyDocument, "rules">) {
  if (!rules.length) return <p className="hint">No rules yet.</p>
  return (
    <table className="plain">
      <thead>
        <tr>
          <th>Rule</th>
          <th>Effect</th>
          <th>Applies to</th>
          <th>Approvers</th>
        </tr>
      </thead>
      <tbody>
        {rules.map(({ id, effect, agree, urgent_s, of_steps }) => (
          <tr key={id}>
            <th scope="row">{id}</th>
            <td>{effect}</td>
            <td>{of_steps.length ? `steps: ${of_steps.join(", ")}` : "users"}</td>
            <td>
              {agree ?? "–"}
              {urgent_s && <small> (in an emergency, up to {duration(urgent_s * 1000)} later)</small>}
            </td>
          </tr>
        ))}
      </tbody>
    </table>
  )
}
