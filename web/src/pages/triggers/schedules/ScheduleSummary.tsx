/** Summarizes a schedule's settings and status, with any warnings at the top. */

import type { ReactNode } from "react"
import { ago } from "../../../format"
import { ExecutionId, Fact } from "../../../components/basics"
import { clockZoneOf, TriggerTime } from "./TriggerTime"
import { href } from "../../../route"
import { nameOf } from "../../../session"
import { formatTimeUntil } from "./dates"
import { OutcomeBadge, Reason } from "./outcomes"
import { outcomeOf, pauseEffect, type Schedule, targetWorkflow } from "./types"

/** Warns that a trigger is paused, at risk or failing. */
export function TriggerWarnings({ schedule, now }: { schedule: Schedule; now: number }) {
  const { paused, failures, at_risk } = schedule
  return (
    <>
      {" "}
      {paused && (
        <p className="note">
          <strong>Paused</strong> {ago(paused.since, now).replace(/^now/, "just now")}
          {paused.by && ` by ${nameOf(paused.by)}`}
          {paused.reason ? `: ${paused.reason.trim().replace(/(?<![.?!])$/, ".")}` : "."}{" "}
          {pauseEffect(schedule)}
          {schedule.backlog > 0 && ` Backlog: ${schedule.backlog}.`}
        </p>
      )}
      {at_risk && (
        <p className="note wait">
          <strong>At risk</strong>: <Reason text={at_risk} />
        </p>
      )}
      {failures > 1 && <p className="note bad">The last {failures} runs failed.</p>}
    </>
  )
}

/** Renders the summary. If given, `children` replace the next scheduled time. */
export function ScheduleSummary({
  schedule,
  now,
  children,
}: {
  schedule: Schedule
  now: number
  children?: ReactNode
}) {
  const { definition, paused, next, last_run: last, running, waiting } = schedule
  const following = next.find(({ closed }) => !closed) ?? next.at(0)
  return (
    <>
      <TriggerWarnings schedule={schedule} now={now} />
      <dl className="facts">
        <Fact name="Workflow">
          <a href={href(["workflows", definition.workflow], { version: `${definition.version ?? ""}` })}>
            {targetWorkflow(definition)}
          </a>
        </Fact>
        <Fact name="Starts">{schedule.in_words}</Fact>
        {children ?? (
          <Fact name="Next run">
            {following ? (
              <span>
                <TriggerTime time={following.time} zone={clockZoneOf(schedule)} />,{" "}
                {paused ? "if resumed by then" : (following.closed ?? formatTimeUntil(following.time, now))}
              </span>
            ) : (
              "–"
            )}
          </Fact>
        )}
        <Fact name="Last run">
          {last ? (
            <>
              <TriggerTime time={last.time} zone={clockZoneOf(schedule)} />{" "}
              <OutcomeBadge outcome={outcomeOf(last, running)} />
              <ExecutionId id={last.execution_id!} href={href(["executions", last.execution_id!])} />
            </>
          ) : (
            "–"
          )}
        </Fact>
        {running.length + waiting > 0 && (
          <Fact name="Active runs">
            {[running.length && `${running.length} running`, waiting && `${waiting} queued`]
              .filter(Boolean)
              .join(", ")}
          </Fact>
        )}
        {definition.calendar && (
          <Fact name="Calendar">
            <a href={href(["calendars", definition.calendar])}>{definition.calendar}</a>
          </Fact>
        )}
        {!!definition.after?.length && (
          <Fact name="Waits for">
            {definition.after.map((other) => (
              <a key={other} href={href(["triggers", other])}>
                {other}
              </a>
            ))}
          </Fact>
        )}
      </dl>
    </>
  )
}
