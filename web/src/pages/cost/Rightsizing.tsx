/** Compares the resources that steps request with their usage, and recommends step sizes and node counts. */

import { useState } from "react"
import { bytes, count, pluralize } from "../../format"
import { renderInlineCode, Empty, Collapsible, More, ProblemNote } from "../../components/basics"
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
import { CopyableSnippet } from "./Spending"

const STEPS_SHOWN = 50
/** The label of each verdict, in the order in which steps are listed. */
const VERDICTS = {
  change: "change it",
  add: "give it resources",
  keep: "fits",
  slot: "a slot will do",
  too_few: "too few attempts",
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
          Of tenant {who.tenant}. The advice is the 99th percentile of 14 days, plus 15 %.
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
      <Empty
        title={
          workflow ? `All steps of ${workflow} only wait` : "No registered workflow has a step that runs"
        }
      >
        Sizes are for steps that take processors and memory.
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
            ? "No step needs another size."
            : "No advice yet: it takes 100 attempts of a step in 14 days, in executions that have ended."}
        </p>
      )}
      <Card title="Steps">
        <StatsTable
          label="Sizes of steps"
          head={["<Step", "<Workflow", "<Asks for", "<99 % need", "Attempts", "<Advice"]}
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
    <p>It asks for {formatRequested(step)}.</p>
    <Reasons sentences={step.why} />
    <footer>
      <small>
        For its <code>policy</code>
        <IfPermitted may="workflows:write">
          ; or set it in the <a href={href(["editor", step.workflow])}>editor</a>
        </IfPermitted>
      </small>
      <CopyableSnippet text={step.line ?? ""} label={`Copy the line for ${step.step}`} />
    </footer>
  </article>
)

const verdictText = ({ verdict, attempts_lacking }: StepSize) =>
  attempts_lacking ? `needs ${pluralize(attempts_lacking, "more attempt")}` : (VERDICTS[verdict] ?? verdict)

function formatRequested({ asks }: StepSize): string {
  if (!asks) return "a slot"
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
  if (would_do === null) return "no advice"
  if (would_do === nodes) return "none to spare"
  return would_do ? `${count(would_do)} would do at the same waiting time` : "none is needed"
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
