/** Compares the resources that steps request with their usage, and recommends step sizes and node counts. */

import { useState } from "react"
import { bytes, count, pluralize } from "../../format"
import { renderInlineCode, CopyButton, Empty, Collapsible, More, ProblemNote } from "../../components/basics"
import { href, updateQueryParams, useRoute } from "../../route"
import { IfPermitted, useSession } from "../../session"
import { useAnalyticsQuery } from "../analytics/queries"
import { ProportionBar } from "../analytics/Chart"
import { FilterSelect } from "../analytics/AnalyticsFilters"
import { NO_VALUE, numberText, shareText } from "../analytics/format"
import { AnalyticsResult, Card, StatsTable, DataGapWarning } from "../analytics/components"
import type { DataCompleteness } from "../analytics/types"
import { optionsOf } from "./CostFilters"
import { costPath } from "./scope"
import type { NodeClassAdvice, StepSize } from "./types"

const STEPS_SHOWN = 50
/** The label of each verdict, in the order in which steps are listed. */
const VERDICTS = {
  change: "resize",
  add: "reserve resources",
  keep: "no change needed",
  slot: "no reservation needed",
  too_few: "not enough attempts",
  not_measured: "not measured",
}
const ORDER = Object.keys(VERDICTS)

const needsChange = ({ verdict }: StepSize) => verdict === "change" || verdict === "add"

export function Rightsizing() {
  const { who } = useSession()
  const { query } = useRoute()
  const isOtherTenant = ![null, who.tenant].includes(query.get("tenant"))
  const workflow = (!isOtherTenant && query.get("workflow")) || ""
  type Found = DataCompleteness & { steps: StepSize[]; left_out: number }
  const all = useAnalyticsQuery<Found>(costPath("sizes"))
  const one = useAnalyticsQuery<Found>(workflow ? costPath("sizes", { workflow }) : null)
  return (
    <>
      <div className="filters choice">
        <FilterSelect
          label="Workflow"
          value={workflow}
          options={optionsOf("All workflows", all.data?.steps.map((step) => step.workflow) ?? [])}
          onPick={(next) =>
            updateQueryParams({ workflow: next, ...(isOtherTenant && { tenant: undefined }) })
          }
        />
        <p className="hint">
          Recommendations for tenant {who.tenant} are the 99th percentile of usage over 14 days, plus 15 %.
        </p>
      </div>
      <AnalyticsResult to={workflow ? one : all}>
        {({ steps, left_out }) => (
          <>
            <Steps key={workflow} steps={steps} leftOut={left_out} workflow={workflow} />
            <IfPermitted may="cluster:read">{who.everywhere && !workflow && <Nodes />}</IfPermitted>
          </>
        )}
      </AnalyticsResult>
    </>
  )
}

function Steps({ steps, leftOut, workflow }: { steps: StepSize[]; leftOut: number; workflow: string }) {
  const [isExpanded, setExpanded] = useState(false)
  if (!steps.length)
    return (
      <Empty title={workflow ? `No steps to size in ${workflow}` : "No steps to size yet"}>
        <p>Rightsizing applies to the steps of registered workflows that use CPU and memory.</p>
        <IfPermitted may="workflows:read">
          <a className="button" href={href(["workflows"])}>
            Go to workflows
          </a>
        </IfPermitted>
      </Empty>
    )
  const sorted = steps.toSorted(
    (one, other) =>
      ORDER.indexOf(one.verdict) - ORDER.indexOf(other.verdict) || other.attempts - one.attempts,
  )
  const shown = isExpanded ? sorted : sorted.slice(0, STEPS_SHOWN)
  return (
    <>
      {steps.some(needsChange) ? (
        <div className="cards">
          {shown.filter(needsChange).map((step) => (
            <RecommendationCard key={`${step.workflow} ${step.step}`} step={step} />
          ))}
        </div>
      ) : (
        <p className="note">
          {steps.some(({ cpu }) => cpu)
            ? "No steps need resizing."
            : "No recommendations yet. A step needs 100 attempts in finished executions within 14 days."}
        </p>
      )}
      <Card title="Steps">
        <StatsTable
          label="Step sizes"
          head={["<Step", "<Workflow", "<Requested", "<Usage (p99)", "Attempts", "<Recommendation"]}
        >
          {shown.map((step) => (
            <tr key={`${step.workflow} ${step.step}`}>
              <th scope="row">{step.step}</th>
              <td className="words">{step.workflow}</td>
              <td className="words">{formatRequested(step)}</td>
              <td className="words">{formatUsage(step)}</td>
              <td>{count(step.attempts)}</td>
              <td className="words advised">
                <Collapsible title={verdictText(step)}>
                  <Reasons sentences={step.why} />
                </Collapsible>
              </td>
            </tr>
          ))}
        </StatsTable>
        {shown.length < steps.length && (
          <button className="more" onClick={() => setExpanded(true)}>
            Show all {count(steps.length)}
          </button>
        )}
        <More left={leftOut} of="step" />
      </Card>
    </>
  )
}

const CopyableSnippet = ({ text, label }: { text: string; label: string }) => (
  <div className="pasted">
    <pre className="command">{text}</pre>
    <CopyButton text={text} label={label} />
  </div>
)

const Reasons = ({ sentences }: { sentences: string[] }) => (
  <ul className="sentences">
    {sentences.map((sentence) => (
      <li key={sentence}>{renderInlineCode(sentence)}</li>
    ))}
  </ul>
)

const RecommendationCard = ({ step }: { step: StepSize }) => (
  <article className="card" aria-label={`${step.step} of ${step.workflow}`}>
    <header>
      <h2>
        {step.step}{" "}
        <small>
          of {step.workflow}, version {step.version}
        </small>
      </h2>
      <span className="tag">{verdictText(step)}</span>
    </header>
    <p>Currently requests {formatRequested(step)}.</p>
    <Reasons sentences={step.why} />
    <footer>
      <small>
        Add this to the step's <code>policy</code>
        <IfPermitted may="workflows:write">
          , or set it in the <a href={href(["editor", step.workflow])}>editor</a>
        </IfPermitted>
      </small>
      <CopyableSnippet text={step.line ?? ""} label={`Copy the setting for ${step.step}`} />
    </footer>
  </article>
)

const verdictText = ({ verdict, attempts_lacking }: StepSize) =>
  attempts_lacking ? `needs ${pluralize(attempts_lacking, "more attempt")}` : (VERDICTS[verdict] ?? verdict)

function formatRequested({ asks }: StepSize): string {
  if (!asks) return "one slot"
  const { cpu, memory, memory_max, ...counted } = asks
  const spaced = (size: number | string) => `${size}`.replace(/(?<=\d)(?=[A-Z])/, " ")
  return [
    `${cpu} cpu`,
    spaced(memory) + (memory_max ? ` up to ${spaced(memory_max)}` : ""),
    ...Object.entries(counted).map(([name, amount]) => `${amount} ${name}`),
  ].join(", ")
}

/** Format a step's p99 usage. For a step without `resources`, the memory is that of its shared runner. */
function formatUsage({ asks, cpu, memory_bytes: memory }: StepSize): string {
  if (!cpu || !memory) return NO_VALUE
  const processors = `${cpu.is_more ? "> " : ""}${numberText(Math.max(1, Math.ceil(cpu.p99 * 100 - 1e-9)) / 100)} cpu`
  if (!memory.p99) return processors + (memory.is_more ? ", more memory" : "")
  return `${processors}, ${memory.is_more ? "> " : asks ? "" : "≤ "}${bytes(memory.p99)}`
}

function describeNodeAdvice({ nodes, would_do }: NodeClassAdvice): string {
  if (would_do === null) return "no recommendation"
  if (would_do === nodes) return "no spare nodes"
  return would_do ? `${count(would_do)} would be enough for the same queue time` : "no nodes are needed"
}

function Nodes() {
  const { data, error } = useAnalyticsQuery<DataCompleteness & { kinds: NodeClassAdvice[] }>(
    costPath("sizes/nodes"),
  )
  return (
    <>
      <ProblemNote problem={error} />
      {data && <DataGapWarning of={data} />}
      <div className="cards">
        {data?.kinds.map((kind) => (
          <Card
            key={kind.kind}
            title={
              kind.kind
                ? `Nodes of class ${kind.kind}`
                : data.kinds.length > 1
                  ? "Nodes without a class"
                  : "Nodes"
            }
          >
            <p>
              {pluralize(kind.nodes, "node")}, {shareText(kind.busy)} busy;{" "}
              <span className="strong">{describeNodeAdvice(kind)}</span>
            </p>
            <ProportionBar parts={[["of-ran", kind.busy]]} />
            <Reasons sentences={kind.why} />
          </Card>
        ))}
      </div>
    </>
  )
}
