/** Breaks down the duration of a workflow's executions by category, over time, and by step. */

import { useState } from "react"
import { count, pluralize } from "../../format"
import { ExecutionId, Fact, Collapsible, StatusMark } from "../../components/basics"
import { href } from "../../route"
import { analyticsPath, useAnalyticsQuery } from "./queries"
import { ColumnChart, ProportionBar } from "./Chart"
import { minuteText, numberText, periodText, secondsText, shareText, spanText } from "./format"
import { AnalyticsResult, Card, StatsTable, NoExecutions, type TabProps } from "./components"
import { TIME_KINDS, TIME_KIND_LABELS, type TimeSpent, type TimeResponse } from "./types"

const STEPS_SHOWN = 15
const TONES = TIME_KINDS.map((kind) => `of-${kind}`)

export function TimeBreakdown(props: TabProps) {
  const request = useAnalyticsQuery<TimeResponse>(analyticsPath("time", props.scope))
  return (
    <AnalyticsResult to={request}>
      {(found) => (found.executions ? <BreakdownResult found={found} /> : <NoExecutions {...props} />)}
    </AnalyticsResult>
  )
}

function BreakdownResult({ found }: { found: TimeResponse }) {
  return (
    <>
      <dl className="facts in-short">
        <Fact name="Executions">{count(found.executions)}</Fact>
        <Fact name="Failed">{count(found.failed)}</Fact>
        <Fact name="Mean duration">{secondsText(found.mean_s)}</Fact>
        <Fact name="Median duration">{secondsText(found.median_s)}</Fact>
        <Fact name="p95">{secondsText(found.p95_s)}</Fact>
      </dl>
      {found.sampled && <p className="note">Sampled: {found.sampled.text}.</p>}
      <div className="two-cards">
        <Card title="Duration over time">
          <Series found={found} />
        </Card>
        <Card title="Time by category">
          <StatsTable label="Time by category" head={["<Category", "Mean", "Share"]}>
            {found.kinds.map(({ kind, mean_s, share }) => (
              <tr key={kind}>
                <th scope="row">
                  <i className={`swatch of-${kind}`} /> {TIME_KIND_LABELS[kind] ?? kind}
                </th>
                <td>{secondsText(mean_s)}</td>
                <td>{shareText(share)}</td>
              </tr>
            ))}
          </StatsTable>
          <ProportionBar parts={found.kinds.map(({ kind, share }) => [`of-${kind}`, share])} />
          <small>Measured along the critical path, so parallel steps are not counted twice.</small>
        </Card>
        <Card title="Steps">
          <Steps found={found} />
        </Card>
        <Card title="Slowest executions">
          <StatsTable label="Slowest executions" head={["<Execution", "Duration", "<Status"]}>
            {found.slowest.map(({ id, duration_s, status, ended_at }) => (
              <tr key={id}>
                <td className="words" title={`ended ${minuteText(ended_at)} UTC`}>
                  <ExecutionLink id={id} />
                </td>
                <td>{secondsText(duration_s)}</td>
                <td className="words">
                  <StatusMark status={status} />
                </td>
              </tr>
            ))}
          </StatsTable>
        </Card>
      </div>
    </>
  )
}

/** Links to an execution. A case from an imported event log has no page, so its ID is shown as text. */
export const ExecutionLink = ({ id }: { id: string }) =>
  /^[0-9a-f]{26}$/.test(id) ? <ExecutionId id={id} href={href(["executions", id])} /> : id

function Series({ found }: { found: TimeResponse }) {
  const { series, part_s } = found
  if (!series.length) return null
  const end = Date.parse(series.at(-1)!.since) + part_s * 1000
  const ends: [string, string] = [minuteText(series[0].since), `${minuteText(end)} UTC`]
  const titles = series.map(
    (part) =>
      `${minuteText(part.since)}: ${pluralize(part.executions, "execution")}, ${count(part.failed)} failed, ` +
      `mean ${secondsText(part.mean_s)}, p95 ${secondsText(part.p95_s)}`,
  )
  return (
    <>
      <small>Mean duration by category, per {spanText(part_s)}</small>
      <ColumnChart
        label={`Mean duration ${periodText(found)}. The data is in the table below.`}
        {...{ ends, format: secondsText, tones: TONES }}
        columns={series.map((part, place) => ({
          title: titles[place],
          values: TIME_KINDS.map((kind) => part[`${kind}_s`]),
        }))}
      />
      <small>Executions, with failures in red</small>
      <ColumnChart
        isLow
        label={`Executions ${periodText(found)}. The data is in the table below.`}
        {...{ ends, format: numberText, tones: ["of-all", "of-failed"] }}
        columns={series.map(({ executions, failed }, place) => ({
          title: titles[place],
          values: [executions - failed, failed],
        }))}
      />
      <Collapsible title="View as table">
        <StatsTable
          label="Duration by interval"
          head={["<From (UTC)", "Executions", "Failed", "Mean", "p95", ...Object.values(TIME_KIND_LABELS)]}
        >
          {series
            .filter((part) => part.executions)
            .map((part) => (
              <tr key={part.since}>
                <td className="words">{minuteText(part.since)}</td>
                <td>{count(part.executions)}</td>
                <td>{count(part.failed)}</td>
                <td>{secondsText(part.mean_s)}</td>
                <td>{secondsText(part.p95_s)}</td>
                {TIME_KINDS.map((kind) => (
                  <td key={kind}>{secondsText(part[`${kind}_s`])}</td>
                ))}
              </tr>
            ))}
        </StatsTable>
      </Collapsible>
    </>
  )
}

function Steps({ found: { steps, outside_steps } }: { found: TimeResponse }) {
  const [isExpanded, setExpanded] = useState(false)
  const sorted = steps.toSorted((one, other) => other.mean_s - one.mean_s)
  const most = Math.max(outside_steps.mean_s, sorted[0]?.mean_s ?? 0) || 1
  const cells = (spent: TimeSpent) => {
    const [mostly] = TIME_KINDS.toSorted((one, other) => spent[`${other}_s`] - spent[`${one}_s`])
    return (
      <>
        <td>{secondsText(spent.mean_s)}</td>
        <td>{shareText(spent.share)}</td>
        <td className="words drawn">
          <ProportionBar parts={TIME_KINDS.map((kind) => [`of-${kind}`, spent[`${kind}_s`] / most])} />
        </td>
        <td className="words">
          {spent.mean_s ? TIME_KIND_LABELS[mostly] : <em>not on the critical path</em>}
        </td>
      </>
    )
  }
  return (
    <>
      <StatsTable
        label="Steps"
        head={["<Step", "Mean", "Share", "<Breakdown", "<Main category", "Attempts", "Failed"]}
      >
        {(isExpanded ? sorted : sorted.slice(0, STEPS_SHOWN)).map((step) => (
          <tr key={step.step}>
            <th scope="row">{step.step}</th>
            {cells(step)}
            <td>{count(step.attempts)}</td>
            <td className={step.failures ? "bad" : ""}>{count(step.failures)}</td>
          </tr>
        ))}
        {outside_steps.mean_s > 0 && (
          <tr>
            <th scope="row">
              <em>outside steps</em>
            </th>
            {cells(outside_steps)}
            <td colSpan={2} />
          </tr>
        )}
      </StatsTable>
      {sorted.length > STEPS_SHOWN && (
        <button className="more" onClick={() => setExpanded(!isExpanded)}>
          {isExpanded ? "Show fewer steps" : `Show ${pluralize(sorted.length - STEPS_SHOWN, "more step")}`}
        </button>
      )}
      <small>
        Each mean is the step's time on the critical path, averaged over all executions. The means add up to
        the mean duration.
      </small>
    </>
  )
}
