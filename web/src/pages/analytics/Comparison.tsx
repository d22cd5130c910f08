/** Compares two versions or two periods. Shows a one-sentence summary, the causes, and the detailed numbers. */

import { Fragment } from "react"
import { pluralize } from "../../format"
import { Empty, Fact } from "../../components/basics"
import { useRoute } from "../../route"
import { analyticsPath, useAnalyticsQuery } from "./queries"
import { formatComparison, causesOf, headlineOf, isCausedByMixOnly, isSignificant } from "./comparisonSummary"
import {
  type Format,
  numberText,
  percentOf,
  periodText,
  secondsText,
  shareText,
  formatSigned,
} from "./format"
import { AnalyticsResult, Card, StatsTable, NoExecutions, type TabProps } from "./components"
import { hasPeriod, isImportedLog, NO_PERIOD } from "./scope"
import { type ComparisonResponse, type Difference, TIME_KIND_LABELS, type ExecutionGroup } from "./types"

export function Comparison({ scope, known }: TabProps) {
  const { query } = useRoute()
  const [versions, periods] = [query.get("versions"), query.get("periods")]
  const sides = versions ? { versions, version: undefined } : periods ? { periods, ...NO_PERIOD } : undefined
  const lacksPeriod = !sides && isImportedLog(scope.workflow) && !hasPeriod(scope)
  const request = useAnalyticsQuery<ComparisonResponse>(
    lacksPeriod ? null : analyticsPath("comparison", { ...scope, ...sides }),
  )
  const span =
    known && `${known.workflow} has ${pluralize(known.executions, "execution")} ${periodText(known)}.`
  if (lacksPeriod) return <Empty title="Choose the periods to compare">{span}</Empty>
  return (
    <AnalyticsResult to={request}>
      {(found) => {
        if (!known) return <NoExecutions scope={scope} known={known} />
        const empty = [found.a, found.b].filter((side) => !side.executions)
        if (!empty.length) return <ComparisonResult found={found} />
        return (
          <Empty title={`No executions ${empty.map(sideText).join(" or ")}`}>
            {span} Choose different periods, or compare two versions.
          </Empty>
        )
      }}
    </AnalyticsResult>
  )
}

function sideText(side: ExecutionGroup): string {
  if (side.version === null) return periodText(side)
  return `of version ${side.version}${side.since || side.until ? ` ${periodText(side)}` : ""}`
}

function sideLabels({ a, b }: ComparisonResponse): string[] {
  if (a.version !== b.version) return [`Version ${a.version}`, `Version ${b.version}`]
  return (a.since ?? "") > (b.since ?? "") ? ["First", "Second"] : ["Before", "After"]
}

function ComparisonResult({ found }: { found: ComparisonResponse }) {
  const { failure_rate: failures, split } = found
  const names = sideLabels(found)
  const causes = causesOf(found)
  const head = [...names, "Change", "<Range", `<${percentOf(found.confidence)} % confidence interval`]
  const weight = (step: (typeof found.steps)[number]) => Math.abs(step.slower_s + step.mix_s)
  return (
    <>
      <Card title={headlineOf(found)}>
        {causes.length > 0 && (
          <ul className="causes" aria-label="Causes">
            {causes.map(({ seconds, text }) => (
              <li key={text}>
                <span className="strong figure">{formatSigned(secondsText, seconds)}</span>{" "}
                <span>{text}</span>
              </li>
            ))}
          </ul>
        )}
        {isCausedByMixOnly(found) && (
          <p>The change comes from how often steps run. Their speed did not change significantly.</p>
        )}
        {isSignificant(failures) && (
          <p className="strong">
            {failures.verdict === "higher" ? "More" : "Fewer"} executions fail:{" "}
            {formatComparison(shareText, failures)}.
          </p>
        )}
        <dl className="facts">
          {[found.a, found.b].map((side, place) => (
            <Fact key={place} name={names[place]}>
              {pluralize(side.executions, "execution")}{" "}
              {found.a.version === found.b.version ? sideText(side) : periodText(side)}
            </Fact>
          ))}
        </dl>
      </Card>
      <Card title="Executions">
        <StatsTable label="Executions compared" head={["<Metric", ...head]}>
          <Row name="Mean duration" format={secondsText} of={found.mean_s} />
          {found.kinds.map(({ kind, mean_s }) => (
            <Row key={kind} name={TIME_KIND_LABELS[kind] ?? kind} format={secondsText} of={mean_s} isPart />
          ))}
          {split && <Row name="Effect of step speed" format={secondsText} of={split.slower} />}
          {split && <Row name="Effect of step frequency" format={secondsText} of={split.mix} />}
          <Row name="Median duration" format={secondsText} of={found.median_s} />
          <Row name="Failure rate" format={shareText} of={failures} />
        </StatsTable>
      </Card>
      {found.steps.length > 0 && (
        <Card title="Steps">
          <StatsTable label="Steps compared" head={["<Step", ...head]}>
            {found.steps
              .toSorted((one, other) => weight(other) - weight(one))
              .map(({ step, time_per_attempt_s, attempts_per_execution }) => (
                <Fragment key={step}>
                  <Row name={`${step}: time per attempt`} format={secondsText} of={time_per_attempt_s} />
                  <Row name="attempts per execution" format={numberText} of={attempts_per_execution} isPart />
                </Fragment>
              ))}
          </StatsTable>
        </Card>
      )}
    </>
  )
}

function Row({
  name,
  format,
  of,
  isPart,
}: {
  name: string
  format: Format
  of: Difference
  isPart?: boolean
}) {
  return (
    <tr className={isSignificant(of) ? `told ${of.verdict}` : ""}>
      <th scope="row" className={isPart ? "part" : ""}>
        {name}
      </th>
      <td>{format(of.a)}</td>
      <td>{format(of.b)}</td>
      <td className="change">{formatSigned(format, of.difference)}</td>
      <td className="words">
        <ConfidenceInterval of={of} />
      </td>
      <td className="words">
        {of.verdict === "too_few" ? (
          <em>not enough data</em>
        ) : isSignificant(of) ? (
          of.text
        ) : (
          <em>{of.text}</em>
        )}
        {of.low !== null && of.high !== null && (of.low !== 0 || of.high !== 0) && (
          <em>
            : {formatSigned(format, of.low)} to {formatSigned(format, of.high)}
          </em>
        )}
      </td>
    </tr>
  )
}

/** Draws a confidence interval to show whether it includes zero. Each interval has its own scale. */
function ConfidenceInterval({ of: { low, high, difference } }: { of: Difference }) {
  if (low === null || high === null || difference === null) return null
  const x = (value: number) => 50 + (value / (Math.max(-low, high) || 1)) * 46
  return (
    <svg className="spread" width="100" height="14" aria-hidden="true">
      <path className="zero" d="M50 0V14" />
      <path d={`M${x(low)} 7H${x(high)}`} />
      <circle cx={x(difference)} cy="7" r="3" />
    </svg>
  )
}
