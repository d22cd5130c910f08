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
            <Empty title={hoursWithoutHistory ? "Too little past to judge" : "Too few attempts to judge"}>
              A step needs 50 attempts in an hour, and as many in the same hour of three of the six weeks
              before. A <a href={href(["analytics"], { tab: "comparison", ...scope })}>comparison</a> needs
              less.
            </Empty>
          )}
          {hoursEvaluated > 0 && !found && (
            <Empty title="No anomalies">
              In {pluralize(hoursEvaluated, "hour")} of steps, {periodText(period)}.
            </Empty>
          )}
          {anomalies.map((anomaly, place) => (
            <AnomalyCard key={place} anomaly={anomaly} />
          ))}
          {found > anomalies.length && (
            <p className="hint">
              These are the newest {anomalies.length} of {count(found)}: narrow the period for the others.
            </p>
          )}
          {hoursEvaluated > 0 && hoursWithoutHistory > 0 && (
            <p className="hint">
              Too little past to judge {pluralize(hoursWithoutHistory, "more hour")} of steps.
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
          label={`${workflow}: ${step}, the worst hour ${minuteText(anomaly.hour)} and the weeks before`}
          head={["<Hour (UTC)", "Attempts", isTime ? "Median" : "Failed", "<In proportion"]}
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
          label={`${workflow}: ${step}, the slowest of ${minuteText(anomaly.hour)}`}
          head={["<Slowest", "The step took"]}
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
        <a href={href(["analytics"], { tab: "time", workflow, since, until })}>Where the time went</a>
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
              What version {release.version} has changed
            </a>
          </>
        )}
      </footer>
    </article>
  )
}
