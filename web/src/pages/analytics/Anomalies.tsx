/** Lists the hours in which a step was slower, or failed more often, than in the same hour of previous weeks. */

import { count, pluralize } from "../../format"
import { Empty } from "../../components/basics"
import { href } from "../../route"
import { analyticsPath, useAnalyticsQuery } from "./queries"
import { ProportionBar } from "./Chart"
import { minuteText, periodText, secondsText, shareText } from "./format"
import { AnalyticsResult, StatsTable, type TabProps } from "./components"
import { hasPeriod, isImportedLog } from "./scope"
import type { AnomaliesResponse, Anomaly } from "./types"
import { ExecutionLink } from "./TimeBreakdown"

export function Anomalies({ scope, known }: TabProps) {
  const lacksPeriod = isImportedLog(scope.workflow) && !hasPeriod(scope)
  const request = useAnalyticsQuery<AnomaliesResponse>(lacksPeriod ? null : analyticsPath("anomalies", scope))
  if (lacksPeriod)
    return (
      <Empty title="Choose a period of up to 31 days">
        {known && `The cases of ${known.workflow} ended ${periodText(known)}.`}
      </Empty>
    )
  return (
    <AnalyticsResult to={request}>
      {({
        anomalies,
        found,
        hours_judged: hoursEvaluated,
        hours_without_past: hoursWithoutHistory,
        ...period
      }) => (
        <>
          {!hoursEvaluated && (
            <Empty
              title={
                hoursWithoutHistory
                  ? "Not enough history to detect anomalies"
                  : "Not enough attempts to detect anomalies"
              }
            >
              <p>
                A step needs 50 attempts in an hour, and 50 in the same hour in three of the previous six
                weeks. A comparison needs less data.
              </p>
              <a className="button" href={href(["analytics"], { tab: "comparison", ...scope })}>
                Compare periods
              </a>
            </Empty>
          )}
          {hoursEvaluated > 0 && !found && (
            <Empty title="No anomalies">
              Checked {pluralize(hoursEvaluated, "hour")} of step activity {periodText(period)}.
            </Empty>
          )}
          {anomalies.map((anomaly, place) => (
            <AnomalyCard key={place} anomaly={anomaly} />
          ))}
          {found > anomalies.length && (
            <p className="hint">
              Showing the {anomalies.length} most recent of {count(found)} anomalies. Narrow the period to see
              the others.
            </p>
          )}
          {hoursEvaluated > 0 && hoursWithoutHistory > 0 && (
            <p className="hint">
              Skipped {pluralize(hoursWithoutHistory, "hour")} of step activity without enough history.
            </p>
          )}
        </>
      )}
    </AnalyticsResult>
  )
}

function AnomalyCard({ anomaly }: { anomaly: Anomaly }) {
  const { workflow, step, since, until, release } = anomaly
  const isTime = anomaly.measure === "time"
  const hours = [anomaly, ...anomaly.before.toSorted((one, other) => other.hour.localeCompare(one.hour))]
  const most = Math.max(...hours.map(({ value }) => value)) || 1
  const versions = release && `${release.previous},${release.version}`
  return (
    <article className="card">
      <h2>
        {workflow}: {step} {isTime ? "was slower" : "failed more often"} {periodText(anomaly)}
      </h2>
      <p>{anomaly.text.replace(/^./, (first) => first.toUpperCase())}.</p>
      <div className="two-cards">
        <StatsTable
          label={`${workflow}: ${step}, the worst hour ${minuteText(anomaly.hour)} and previous weeks`}
          head={["<Hour (UTC)", "Attempts", isTime ? "Median" : "Failed", "<Relative size"]}
        >
          {hours.map(({ hour, attempts, value }, place) => (
            <tr key={hour} className={place ? "" : "strong"}>
              <td className="words">{minuteText(hour)}</td>
              <td>{count(attempts)}</td>
              <td>{(isTime ? secondsText : shareText)(value)}</td>
              <td className="drawn">
                <ProportionBar parts={[[place ? "of-all" : "of-failed", value / most]]} />
              </td>
            </tr>
          ))}
        </StatsTable>
        <StatsTable
          label={`${workflow}: ${step}, slowest executions at ${minuteText(anomaly.hour)}`}
          head={["<Slowest executions", "Step duration"]}
        >
          {anomaly.slowest.map(({ id, took_s }) => (
            <tr key={id}>
              <td className="words">
                <ExecutionLink id={id} />
              </td>
              <td>{secondsText(took_s)}</td>
            </tr>
          ))}
        </StatsTable>
      </div>
      <footer className="line leads-on">
        <a href={href(["analytics"], { tab: "time", workflow, since, until })}>View duration breakdown</a>
        {release && (
          <>
            <a href={href(["analytics"], { tab: "comparison", workflow, versions })}>
              Compare versions {release.previous} and {release.version}
            </a>
            <a
              href={href(["workflows", workflow], {
                version: `${release.version}`,
                against: `${release.previous}`,
              })}
            >
              View changes in version {release.version}
            </a>
          </>
        )}
      </footer>
    </article>
  )
}
